//! Runs the chores while this node is the controller. It starts a chore when the record has work for it, and stops it when the work or the
//! Raft term ends. A stopped chore loses its memory, its findings and its child tasks. The runner itself sets no timer.

use crate::admin_requests::in_progress::ChoreFindings;
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use pgstead_core::Observed;
use pgstead_types::Finding;
use pgstead_types::record::Record;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::task::JoinSet;
use uuid::Uuid;

/// The wait after a step that could not look at the deployment.
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// The wait before a chore that has panicked begins anew. A fault that repeats must not fill the log.
const AFTER_PANIC: Duration = Duration::from_secs(10);

/// Work of the controller beside its failover loop. The value is the chore's memory, and owns its child tasks in a `JoinSet`.
/// `N` is another type only in the runner's tests.
#[async_trait]
pub trait Chore<N = NodeBackend>: Send {
    fn in_pause() -> InPause
    where
        Self: Sized;

    /// The runner asks after every change of the record, so the answer must not read all clusters.
    fn has_work(_: &Record) -> bool
    where
        Self: Sized,
    {
        true
    }

    /// For a chore that runs once for each link, cluster or operation: their ids.
    fn subjects(record: &Record) -> Vec<Uuid>
    where
        Self: Sized,
    {
        Vec::from_iter(Self::has_work(record).then_some(Uuid::nil()))
    }

    /// The findings that need no memory. They are made for each reader, whether the chore runs or not.
    fn findings(_: &N, _: &Record, _: &Observed) -> Vec<Finding>
    where
        Self: Sized,
    {
        Vec::new()
    }

    /// The runner may drop a step at any `await`. `None` if the controller's view or the subject is missing: the findings then stay.
    async fn step(&mut self, node: &N, subject: Uuid) -> Option<Next>;

    /// Removes what the chore has shared with the API.
    fn forget(&self, _: &N, _subject: Uuid) {}
}

/// What a chore does while an operator has paused a cluster or the deployment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum InPause {
    /// It only carries out requests, records facts, or keeps keys and certificates valid.
    GoesOn,
    /// Its decision asks the table of activities before it begins work on a cluster without a request.
    AsksTable,
    /// Like `AsksTable`, and the runner stops it while the deployment is paused. It then forgets what it has measured.
    Stops,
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

/// A chore in the runner's list.
pub struct Listed<N> {
    subjects: fn(&Record) -> Vec<Uuid>,
    in_pause: fn() -> InPause,
    pub findings: fn(&N, &Record, &Observed) -> Vec<Finding>,
    new: fn() -> Box<dyn Chore<N>>,
}

pub const fn listed<N, C: Chore<N> + Default + 'static>() -> Listed<N> {
    Listed { subjects: C::subjects, in_pause: C::in_pause, findings: C::findings, new: || Box::new(C::default()) }
}

pub struct Runner<N: 'static> {
    node: N,
    list: &'static [Listed<N>],
    findings: ChoreFindings,
    term: Option<u64>,
    /// One task for each place in the list and subject.
    tasks: BTreeMap<(usize, Uuid), JoinSet<()>>,
}

impl<N: Clone + Send + Sync> Runner<N> {
    pub fn new(node: N, list: &'static [Listed<N>], findings: ChoreFindings) -> Self {
        Self { node, list, findings, term: None, tasks: BTreeMap::new() }
    }

    /// Stops and starts chores. `term` is the Raft term in which this node leads.
    pub async fn adjust(&mut self, term: Option<u64>, record: &Record) {
        let mut wanted = BTreeSet::new();
        let runs =
            |chore: &Listed<N>| term.is_some() && (record.pause.is_none() || (chore.in_pause)() != InPause::Stops);
        for (place, chore) in self.list.iter().enumerate().filter(|(_, chore)| runs(chore)) {
            match std::panic::catch_unwind(AssertUnwindSafe(|| (chore.subjects)(record))) {
                Ok(subjects) => wanted.extend(subjects.into_iter().map(|subject| (place, subject))),
                // The chore keeps the subjects that it has, and is asked again at the next change of the record.
                Err(_) => wanted.extend(self.tasks.keys().copied().filter(|key| key.0 == place)),
            }
        }
        let is_same_term = std::mem::replace(&mut self.term, term) == term;
        let mut ended = Vec::from_iter(self.tasks.extract_if(.., |key, _| !is_same_term || !wanted.contains(key)));
        ended.iter_mut().for_each(|(_, task)| task.abort_all());
        // A stopped task removes its findings. It must have ended before a new one reports under the same key.
        for (_, task) in &mut ended {
            task.shutdown().await;
        }
        for key in wanted {
            self.tasks.entry(key).or_insert_with(|| {
                let (new, findings) = (self.list[key.0].new, self.findings.clone());
                JoinSet::from_iter([Running { chore: new(), node: self.node.clone(), key, findings }.run(new).boxed()])
            });
        }
    }
}

struct Running<N> {
    chore: Box<dyn Chore<N>>,
    node: N,
    key: (usize, Uuid),
    findings: ChoreFindings,
}

impl<N> Running<N> {
    /// Removes all that the chore has reported.
    fn withdraw(&self) {
        self.chore.forget(&self.node, self.key.1);
        self.findings.send_modify(|all| drop(all.remove(&self.key)));
    }

    async fn run(mut self, new: fn() -> Box<dyn Chore<N>>) {
        loop {
            let step = AssertUnwindSafe(self.chore.step(&self.node, self.key.1)).catch_unwind().await.ok();
            match step {
                Some(Some(Next { findings, wait, sooner })) => {
                    self.findings.send_modify(|all| drop(all.insert(self.key, findings)));
                    let _ = tokio::time::timeout(wait, sooner).await;
                }
                Some(None) => tokio::time::sleep(LOOK_AGAIN).await,
                None => {
                    self.withdraw();
                    self.chore = new();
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
