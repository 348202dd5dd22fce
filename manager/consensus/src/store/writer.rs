//! The one way to the disk: writes in the order in which they were asked for, each answered after its sync.
//!
//! The daemon has a thread for it, which takes all waiting writes into one transaction (group commit), so that no
//! task of the runtime waits for a disk. The simulation has no threads and writes at once, in the caller.

use super::StoreError;
use super::disk::{Disk, Write};
use pgstead_types::Tick;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Called once, with whether the write is on the disk. It must not block.
pub(crate) type Done = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// Writes taken into one transaction at most. It bounds the memory of a transaction, not the throughput.
const BATCH_MAX: usize = 256;
/// A commit position waits this long for another write. Alone it would cost each entry a second sync, which the next entry waits for.
const COMMITTED_WAITS: Duration = Duration::from_millis(50);

/// Chooses whether a separate thread or the caller performs the writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flush {
    /// A thread of its own with group commit. For the daemon.
    WriterThread,
    /// The caller, before it goes on. For runtimes without threads and media without delay.
    Inline,
}

impl Flush {
    /// Runs long work where it delays neither the runtime's tasks nor the writes of the Raft log.
    pub(crate) async fn compute<R: openraft::AsyncRuntime, T: Send + 'static>(
        self,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<T> {
        match self {
            Self::WriterThread => R::spawn_blocking(work).await?,
            Self::Inline => work(),
        }
    }
}

enum Job {
    Write(Write, Done),
    /// Gives the file back once everything before it is written.
    Close(Done),
}

pub(crate) struct Writer {
    pub flush: Flush,
    path: Path,
    place: String,
    /// The first write failure. Nothing is written after it, because the state on disk after a failed sync is unknown.
    failure: Arc<Mutex<Option<StoreError>>>,
    /// When the writer thread began the transaction that it is writing now.
    writing_since: Arc<Mutex<Option<Tick>>>,
}

enum Path {
    Thread(Mutex<Sender<Job>>),
    Inline(Mutex<Option<Disk>>),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Each critical section here leaves its value whole, so a panic elsewhere does not spoil it.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Writer {
    pub fn start(disk: Disk, flush: Flush) -> Result<Self, StoreError> {
        let place = disk.place().to_string();
        let (failure, writing_since) = (Arc::default(), Arc::default());
        let path = match flush {
            Flush::Inline => Path::Inline(Mutex::new(Some(disk))),
            Flush::WriterThread => {
                let (jobs, queue) = channel();
                let (failure, writing_since) = (Arc::clone(&failure), Arc::clone(&writing_since));
                std::thread::Builder::new()
                    .name("raft-disk".into())
                    .spawn(move || run(disk, &queue, &failure, &writing_since))
                    .map_err(|error| StoreError::io("start the writer of", &place, error))?;
                Path::Thread(Mutex::new(jobs))
            }
        };
        Ok(Self { flush, path, place, failure, writing_since })
    }

    /// The failure that stopped writing, if any.
    pub fn failure(&self) -> Option<StoreError> {
        lock(&self.failure).clone()
    }

    pub fn writing_since(&self) -> Option<Tick> {
        *lock(&self.writing_since)
    }

    /// Stops writing for a reason that is not the disk's.
    pub fn refuse(&self, why: StoreError) -> StoreError {
        lock(&self.failure).get_or_insert(why).clone()
    }

    /// After everything that was submitted before it. The answer goes to `done`.
    pub fn submit(&self, write: Write, done: impl FnOnce(Result<(), StoreError>) + Send + 'static) {
        self.send(Job::Write(write, Box::new(done)));
    }

    /// Finishes the pending writes and closes the file, so that it can be opened again.
    pub fn close(&self, done: impl FnOnce(Result<(), StoreError>) + Send + 'static) {
        self.send(Job::Close(Box::new(done)));
    }

    fn send(&self, job: Job) {
        match &self.path {
            Path::Thread(jobs) => {
                if let Err(rejected) = lock(jobs).send(job) {
                    let closed = StoreError::Closed { place: self.place.clone() };
                    match rejected.0 {
                        Job::Write(_, done) => done(Err(self.failure().unwrap_or(closed))),
                        Job::Close(done) => done(Ok(())), // It is.
                    }
                }
            }
            Path::Inline(disk) => {
                // The answer is given outside the lock: it may lead to the next write.
                let mut disk = lock(disk);
                let (done, result) = match job {
                    Job::Close(done) => {
                        drop(disk.take());
                        (done, Ok(()))
                    }
                    Job::Write(write, done) => match disk.as_ref() {
                        None => (done, Err(StoreError::Closed { place: self.place.clone() })),
                        Some(disk) => (done, write_or_remember(disk, &[write], &self.failure)),
                    },
                };
                drop(disk);
                done(result);
            }
        }
    }
}

fn write_or_remember<'a>(
    disk: &Disk,
    batch: impl IntoIterator<Item = &'a Write>,
    failure: &Mutex<Option<StoreError>>,
) -> Result<(), StoreError> {
    if let Some(failed) = lock(failure).clone() {
        return Err(failed);
    }
    disk.write(batch).inspect_err(|error| {
        lock(failure).get_or_insert(error.clone());
    })
}

fn run(disk: Disk, queue: &Receiver<Job>, failure: &Mutex<Option<StoreError>>, writing_since: &Mutex<Option<Tick>>) {
    while let Ok(first) = queue.recv() {
        let mut close = None;
        let (mut writes, mut dones) = (Vec::<Write>::new(), Vec::new());
        let mut next = Some(first);
        while let Some(job) = next {
            match job {
                Job::Write(write, done) => {
                    writes.push(write);
                    dones.push(done);
                }
                Job::Close(done) => {
                    close = Some(done);
                    break;
                }
            }
            next = match writes[..] {
                [Write::Committed(_)] => queue.recv_timeout(COMMITTED_WAITS).ok(),
                _ if writes.len() < BATCH_MAX => queue.try_recv().ok(),
                _ => None,
            };
        }
        if !writes.is_empty() {
            *lock(writing_since) = Some(Tick::now());
            let result = write_or_remember(&disk, &writes, failure);
            *lock(writing_since) = None;
            for done in dones {
                done(result.clone()); // Nobody hears yes before the sync has returned.
            }
        }
        if let Some(done) = close {
            drop(disk);
            done(Ok(()));
            return;
        }
    }
}
