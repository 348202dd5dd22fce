//! Runs the arithmetic of TLS handshakes on a thread of its own, so that a flood of new connections does not delay running sessions.
//! Each connection has at most one job waiting. The runtime's blocking threads are no choice: slow DNS look-ups can take them all.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::sync::mpsc::{self, SendError, Sender};
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

static JOBS: LazyLock<Sender<Job>> = LazyLock::new(|| {
    let (sender, jobs) = mpsc::channel::<Job>();
    // A panic ends one handshake, not all later ones.
    let work = move || jobs.into_iter().for_each(|job| drop(catch_unwind(AssertUnwindSafe(job))));
    if let Err(why) = std::thread::Builder::new().name("handshakes".into()).spawn(work) {
        tracing::warn!(%why, "cannot start a thread; TLS handshakes share the thread of the sessions");
    }
    sender
});

pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    let job = move || {
        if !sender.is_closed() {
            let _ = sender.send(work());
        }
    };
    if let Err(SendError(job)) = JOBS.send(Box::new(job)) {
        job();
    }
    result.await.map_err(|_| io::Error::other("the TLS handshake failed unexpectedly"))
}
