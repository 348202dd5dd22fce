//! Runs the chores while this node is the controller. It starts a chore when the record has work for it, and stops it when the work or the
//! Raft term ends. A stopped chore loses its memory, its findings and its child tasks. The runner itself sets no timer.

use crate::admin_requests::in_progress::ChoreFindings;
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use pgstead_core::chores::{ChoreKind, LOOK_AGAIN, Subject};
use pgstead_types::Finding;
use pgstead_types::record::Record;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use uuid::Uuid;

/// The wait before a chore that has panicked begins anew. A fault that repeats must not fill the log.
const AFTER_PANIC: Duration = Duration::from_secs(10);

/// Work of the controller beside its failover loop. The value is the chore's memory, and owns its child tasks in a `JoinSet`.
/// `N` is another type only in the runner's tests.
#[async_trait]
pub trait Chore<N = NodeBackend>: Send {
    /// The runner may drop a step at any `await`. `None` if the controller's view or the subject is missing: the findings then stay.
    async fn step(&mut self, node: &N, subject: Uuid) -> Option<Next>;

    /// Removes what the chore has shared with the API.
    fn forget(&self, _: &N, _subject: Uuid) {}
}

/// The result of a step: the chore's findings, and the time of its next step.
pub struct Next {
    findings: Vec<Finding>,
    wait: Duration,
    sooner: BoxFuture<'static, ()>,
}

impl Next {
    pub fn after(wait: Duration) -> Self {
        Self { findings: Vec::new(), wait, sooner: futures::future::pending().boxed() }
    }
    pub fn with(self, findings: Vec<Finding>) -> Self {
        Self { findings, ..self }
    }
    pub fn or_when(self, sooner: BoxFuture<'static, ()>) -> Self {
        Self { sooner, ..self }
    }
}

/// Ends when the condition holds for the record.
pub fn record_shows(node: &NodeBackend, holds: impl Fn(&Record) -> bool + Send + 'static) -> BoxFuture<'static, ()> {
    let mut records = node.consensus.watch_record();
    Box::pin(async move {
        if records.wait_until(move |record| holds(record)).await.is_err() {
            futures::future::pending::<()>().await;
        }
    })
}

type Subjects = fn(ChoreKind, &Record) -> Vec<Subject>;
type NewChore<N> = fn(ChoreKind, Subject) -> Box<dyn Chore<N>>;

pub struct Runner<N> {
    node: N,
    subjects: Subjects,
    new: NewChore<N>,
    findings: ChoreFindings,
    term: Option<u64>,
    tasks: BTreeMap<(ChoreKind, Subject), Task>,
}

struct Task {
    running: JoinSet<()>,
    /// The number of steps that tests have ordered, and how many of these orders the last finished step has served.
    ordered: watch::Sender<u64>,
    served: watch::Receiver<u64>,
}

impl<N: Clone + Send + Sync + 'static> Runner<N> {
    pub fn new(node: N, subjects: Subjects, new: NewChore<N>, findings: ChoreFindings) -> Self {
        Self { node, subjects, new, findings, term: None, tasks: BTreeMap::new() }
    }

    /// Stops and starts chores. `term` is the Raft term in which this node leads.
    pub async fn adjust(&mut self, term: Option<u64>, record: &Record) {
        let mut wanted = BTreeSet::new();
        for &kind in ChoreKind::ALL.iter().filter(|_| term.is_some()) {
            match std::panic::catch_unwind(AssertUnwindSafe(|| (self.subjects)(kind, record))) {
                Ok(subjects) => wanted.extend(subjects.into_iter().map(|subject| (kind, subject))),
                // The chore keeps the subjects that it has, and is asked again at the next change of the record.
                Err(_) => wanted.extend(self.tasks.keys().copied().filter(|key| key.0 == kind)),
            }
        }
        let is_same_term = std::mem::replace(&mut self.term, term) == term;
        let mut ended = Vec::from_iter(self.tasks.extract_if(.., |key, _| !is_same_term || !wanted.contains(key)));
        ended.iter_mut().for_each(|(_, task)| task.running.abort_all());
        // A stopped task removes its findings. It must have ended before a new one reports under the same key.
        for (_, task) in &mut ended {
            task.running.shutdown().await;
        }
        for key in wanted {
            self.tasks.entry(key).or_insert_with(|| {
                let (new, findings) = (self.new, self.findings.clone());
                let running = Running { chore: new(key.0, key.1), node: self.node.clone(), key, findings };
                let ((ordered, orders), (serves, served)) = (watch::channel(0), watch::channel(0));
                Task { running: JoinSet::from_iter([running.run(new, orders, serves).boxed()]), ordered, served }
            });
        }
    }

    /// For a test: begins a step for each subject of the chore. The future ends when each has ended that step, or was stopped.
    pub fn run_now(&self, kind: ChoreKind) -> BoxFuture<'static, ()> {
        let steps = self.tasks.iter().filter(|(key, _)| key.0 == kind).map(|(_, task)| {
            task.ordered.send_modify(|count| *count += 1);
            let (order, mut served) = (*task.ordered.borrow(), task.served.clone());
            async move { served.wait_for(|count| *count >= order).await.is_ok() }
        });
        futures::future::join_all(steps).map(drop).boxed()
    }
}

struct Running<N> {
    chore: Box<dyn Chore<N>>,
    node: N,
    key: (ChoreKind, Subject),
    findings: ChoreFindings,
}

impl<N> Running<N> {
    /// Removes all that the chore has reported.
    fn withdraw(&self) {
        self.chore.forget(&self.node, Uuid::from_u128(self.key.1));
        self.findings.send_modify(|all| drop(all.remove(&self.key)));
    }

    async fn run(mut self, new: NewChore<N>, mut orders: watch::Receiver<u64>, serves: watch::Sender<u64>) {
        loop {
            let ordered = *orders.borrow_and_update();
            let step =
                AssertUnwindSafe(self.chore.step(&self.node, Uuid::from_u128(self.key.1))).catch_unwind().await.ok();
            match step {
                Some(Some(Next { findings, wait, sooner })) => {
                    self.findings.send_modify(|all| drop(all.insert(self.key, findings)));
                    serves.send_replace(ordered);
                    tokio::select! {
                        _ = tokio::time::timeout(wait, sooner) => {}
                        Ok(()) = orders.changed() => {}
                    }
                }
                Some(None) => tokio::time::sleep(LOOK_AGAIN).await,
                None => {
                    self.withdraw();
                    self.chore = new(self.key.0, self.key.1);
                    tokio::time::sleep(AFTER_PANIC).await;
                }
            }
        }
    }
}

impl<N> Drop for Running<N> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

#[cfg(test)]
mod tests;
