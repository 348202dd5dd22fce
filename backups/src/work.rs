//! Long work on several threads, which can be watched and stopped.

use crate::error::{Error, Result};
use pgstead_types::backups::Done;
use pgstead_types::{Bytes, Tick};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// With fewer, processors idle while the store answers. Each holds up to 50 MB.
const THREADS_MIN: usize = 4;
const THREADS_MAX: usize = 8;

/// Shared between the work and its caller.
#[derive(Debug, Default)]
pub struct Progress {
    done: AtomicU64,
    total: AtomicU64,
    begun_ms: AtomicU64,
    stopped: Mutex<bool>,
    on_stop: Condvar,
}

impl Progress {
    pub fn done(&self) -> Done {
        let elapsed_ms = Tick::now().as_millis().saturating_sub(self.begun_ms.load(Relaxed));
        Done { bytes: Bytes(self.done.load(Relaxed)), total: Bytes(self.total.load(Relaxed)), elapsed_ms }
    }

    /// Takes over the progress of work that runs elsewhere.
    pub fn set(&self, done: Done) {
        self.done.store(done.bytes.0, Relaxed);
        self.total.store(done.total.0, Relaxed);
        self.begun_ms.store(Tick::now().as_millis().saturating_sub(done.elapsed_ms), Relaxed);
    }

    /// The work ends with [`Error::Stopped`] at its next step.
    pub fn stop(&self) {
        *self.stopped() = true;
        self.on_stop.notify_all();
    }

    fn stopped(&self) -> MutexGuard<'_, bool> {
        self.stopped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends early when the work is stopped.
    pub(crate) fn pause(&self, time: Duration) {
        drop(self.on_stop.wait_timeout_while(self.stopped(), time, |stopped| !*stopped));
    }

    pub(crate) fn begin(&self, total: Bytes) {
        self.set(Done { total, ..Done::default() });
    }

    pub(crate) fn add(&self, bytes: u64) -> Result<()> {
        self.done.fetch_add(bytes, Relaxed);
        self.check()
    }

    pub(crate) fn check(&self) -> Result<()> {
        if *self.stopped() { Err(Error::Stopped) } else { Ok(()) }
    }
}

/// Threads take the items from one queue. After the first error the queue is empty for all.
pub(crate) fn share<'a, I: Sync, T: Send>(
    items: &'a [I],
    work: impl Fn(&mut dyn Iterator<Item = &'a I>) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).clamp(THREADS_MIN, THREADS_MAX);
    let next = AtomicUsize::new(0);
    let run = || {
        let mut queue = std::iter::from_fn(|| items.get(next.fetch_add(1, Relaxed)));
        work(&mut queue).inspect_err(|_| next.store(items.len(), Relaxed))
    };
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads.min(items.len())).map(|_| scope.spawn(run)).collect();
        running.into_iter().map(|one| one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}

/// The results come in no particular order.
pub(crate) fn each<'a, I: Sync, T: Send>(items: &'a [I], work: impl Fn(&'a I) -> Result<T> + Sync) -> Result<Vec<T>> {
    Ok(share(items, |queue| queue.map(&work).collect::<Result<Vec<T>>>())?.into_iter().flatten().collect())
}
