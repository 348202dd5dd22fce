//! Counters and a cancel switch, shared between a long operation and its caller.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Notify;

/// Clones share their state. Each operation adds to both counters, so one value can follow several operations.
///
/// A pull and an import count compressed bytes. Receiving and unpacking count uncompressed bytes.
#[derive(Debug, Clone, Default)]
pub struct Progress(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    done_bytes: AtomicU64,
    total_bytes: AtomicU64,
    is_cancelled: AtomicBool,
    on_cancel: Notify,
}

impl Progress {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn done_bytes(&self) -> u64 {
        self.0.done_bytes.load(Ordering::Relaxed)
    }

    /// Zero until the operation knows its size.
    pub fn total_bytes(&self) -> u64 {
        self.0.total_bytes.load(Ordering::Relaxed)
    }

    /// Makes the operation fail at its next block of data. It cannot interrupt a `Read` of the caller that blocks.
    pub fn cancel(&self) {
        self.0.is_cancelled.store(true, Ordering::SeqCst);
        self.0.on_cancel.notify_waiters();
    }

    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Ordering::SeqCst)
    }

    pub(crate) async fn cancelled(&self) {
        // The future exists before the check, so it cannot miss a cancel in between.
        let notified = self.0.on_cancel.notified();
        if !self.is_cancelled() {
            notified.await;
        }
    }

    pub(crate) fn add_total(&self, bytes: u64) {
        self.0.total_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn add_done(&self, bytes: u64) {
        self.0.done_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts the bytes of `inner` as done. A read fails after a cancel.
    pub(crate) fn track<R: Read>(&self, inner: R) -> impl Read + use<R> {
        Tracked { inner, progress: self.clone() }
    }
}

struct Tracked<R> {
    inner: R,
    progress: Progress,
}

impl<R: Read> Read for Tracked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.progress.is_cancelled() {
            return Err(io::Error::other("the operation was cancelled"));
        }
        let count = self.inner.read(buffer)?;
        self.progress.add_done(count as u64);
        Ok(count)
    }
}
