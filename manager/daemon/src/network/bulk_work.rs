//! Lets costly steps that all nodes cause at once, such as their handshakes with a new controller, run a few at a time.
//!
//! The runtime serves its tasks in order. Behind a thousand such steps, a Raft heartbeat would miss its time limit, and no lease could be
//! granted. The steps therefore wait here, outside the runtime's queue.

use std::task::Poll;
use tokio::sync::Semaphore;

/// For steps of a millisecond or two. With fewer places, the controller's decisions would get most of the time.
pub const PLACES_FOR_LONG_STEPS: usize = 4;
/// For steps of a fraction of a millisecond.
pub const PLACES_FOR_SHORT_STEPS: usize = 24;

/// Each kind of work has its own queue. A handshake has one second, and must not wait for the reports of all nodes.
pub struct Queue(Semaphore);

impl Queue {
    pub const fn new(places: usize) -> Self {
        Self(Semaphore::const_new(places))
    }

    /// Runs each step of `work` after the tasks that are ready. It holds no place while it waits for a peer, so a slow peer delays no other.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            let place = self.0.acquire().await;
            tokio::task::yield_now().await;
            if let Poll::Ready(result) = futures::poll!(work.as_mut()) {
                return result;
            }
            drop(place);
            // The poll has left this task's waker with `work`.
            futures::pending!();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn a_later_task_overtakes_a_thousand_steps_and_silent_peers_hold_no_place() {
        static QUEUE: Queue = Queue::new(PLACES_FOR_LONG_STEPS);
        let (done, (speak, spoken)) = (Arc::new(AtomicUsize::new(0)), tokio::sync::watch::channel(false));
        let silent = Vec::from_iter((0..8).map(|_| {
            let mut spoken = spoken.clone();
            tokio::spawn(QUEUE.run(async move { spoken.changed().await.unwrap() }))
        }));
        let steps = Vec::from_iter((0..1000).map(|_| {
            let done = done.clone();
            tokio::spawn(QUEUE.run(async move { done.fetch_add(1, Ordering::Relaxed) }))
        }));
        let before_it = tokio::spawn(async move { done.load(Ordering::Relaxed) }).await.unwrap();
        assert!(before_it < 100, "{before_it}");
        futures::future::try_join_all(steps).await.unwrap();
        speak.send(true).unwrap();
        futures::future::try_join_all(silent).await.unwrap();
    }
}
