//! The one way in which a member's checks and upkeep run: in a task of their own, one run at a time, without the loop waiting for them.

use super::context::NodeContext;
use crate::member_state::ordered_upkeep::RunEnded;
use crate::tasks;
use pgstead_replication::AnyInstance;
use pgstead_types::Tick;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::MemberReport;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// What one turn of the loop has observed.
#[derive(Clone, Copy)]
pub struct Turn<'a> {
    pub context: &'a Arc<NodeContext>,
    pub instance: &'a Arc<AnyInstance>,
    pub cluster: &'a ClusterRecord,
    pub seen: &'a MemberReport,
    /// The generation of the configuration files, and whether Postgres has loaded them. Both are read only for a steady member.
    pub generation: u64,
    pub is_loaded: bool,
    /// False while a step or parked sessions need the processor.
    pub may_start: bool,
    /// Begins the next turn at once.
    pub wake: &'a Arc<Notify>,
}

/// Repeated work with a result of type `T`. Dropping it cancels the current run.
pub struct Periodic<T> {
    run: Option<oneshot::Receiver<T>>,
    begun: Option<Tick>,
    /// The tests that wait for the next run, and those that wait for the current one.
    ordered: Vec<RunEnded>,
    awaited: Vec<RunEnded>,
}

impl<T> Default for Periodic<T> {
    fn default() -> Self {
        Self { run: None, begun: None, ordered: Vec::new(), awaited: Vec::new() }
    }
}

impl<T: Send + 'static> Periodic<T> {
    /// Returns each run's result once. A run that panicked has none.
    pub fn take(&mut self) -> Option<T> {
        let result = self.run.as_mut()?.try_recv();
        self.run.take_if(|_| !matches!(result, Err(TryRecvError::Empty)));
        if self.run.is_none() {
            self.awaited.drain(..).filter(|_| result.is_ok()).for_each(|ended| _ = ended.send(()));
        }
        result.ok()
    }

    /// Whether the last run has been taken, and began at least `every` ago. The order of a test ends the interval.
    pub fn is_due(&self, every: Duration) -> bool {
        let has_waited = || self.begun.is_none_or(|begun| Tick::now().since(begun) >= every);
        self.run.is_none() && (has_waited() || !self.ordered.is_empty())
    }

    /// Pass `wake` only if a caller waits for the result, because each turn costs a probe.
    pub fn start(&mut self, wake: Option<&Arc<Notify>>, work: impl Future<Output = T> + Send + 'static) {
        let ((mut sender, receiver), wake, work) = (oneshot::channel(), wake.cloned(), Box::pin(work));
        (self.run, self.begun) = (Some(receiver), Some(Tick::now()));
        self.awaited = std::mem::take(&mut self.ordered);
        tasks::spawn(async move {
            let result = tokio::select! { biased; () = sender.closed() => return, result = work => result };
            if let (Ok(()), Some(wake)) = (sender.send(result), wake) {
                wake.notify_one();
            }
        });
    }

    /// The age of a run that has not been taken.
    pub fn running_for(&self) -> Option<Duration> {
        self.run.as_ref().and(self.begun).map(|begun| Tick::now().since(begun))
    }

    /// Makes the next run due at once.
    pub fn hurry(&mut self) {
        self.begun = None;
    }

    /// For a test: makes the next run due at once, and answers when the loop has taken its result.
    pub fn run_now(&mut self, ended: RunEnded) {
        self.ordered.push(ended);
    }

    /// Counts the interval from now.
    pub fn postpone(&mut self) {
        self.begun = Some(Tick::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_result_is_there_at_the_wake_and_a_hanging_run_is_neither_repeated_nor_kept() {
        let (mut job, wake) = (Periodic::default(), Arc::default());
        job.start(Some(&wake), async { 7 });
        wake.notified().await;
        assert_eq!((job.take(), job.take()), (Some(7), None));
        assert!(job.is_due(Duration::ZERO) && !job.is_due(Duration::MAX));

        let (mut held, never) = oneshot::channel();
        job.start(None, async { never.await.unwrap() });
        assert!(job.take().is_none() && !job.is_due(Duration::ZERO));
        drop(job);
        held.closed().await;
    }

    #[tokio::test]
    async fn an_order_ends_only_with_a_run_that_began_after_it() {
        let (mut job, wake, (order, mut ended)) = (Periodic::default(), Arc::default(), oneshot::channel());
        job.start(Some(&wake), async { 1 });
        job.run_now(order);
        wake.notified().await;
        assert_eq!((job.take(), ended.try_recv()), (Some(1), Err(TryRecvError::Empty)));
        assert!(job.is_due(Duration::MAX));
        job.start(Some(&wake), async { 2 });
        wake.notified().await;
        assert_eq!((job.take(), ended.try_recv()), (Some(2), Ok(())));
        assert!(!job.is_due(Duration::MAX));
    }
}
