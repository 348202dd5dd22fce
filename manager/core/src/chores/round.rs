//! The input and the result of a chore's decision.

use super::job::{Job, Outcome};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::Record;
use pgstead_types::{ClusterId, Finding, OperationId, Tick};
use std::collections::VecDeque;
use std::time::Duration;

/// The wait after a chore could not look at the deployment.
pub const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// The deployment at one moment. The clocks are in `observed`.
#[derive(Clone, Copy)]
pub struct Seen<'a> {
    pub record: &'a Record,
    pub observed: &'a Observed,
    pub policy: &'a Policy,
    pub has_quorum: bool,
    pub new_operation: &'a dyn Fn() -> OperationId,
}

impl<'a> Seen<'a> {
    pub(super) fn name_of(&self, cluster: ClusterId) -> &'a str {
        self.record.clusters.get(&cluster).map_or("", |cluster| cluster.spec.name.as_str())
    }
}

/// The decisions of one chore about one subject. The value is the chore's memory.
pub trait Decider: Send {
    /// Begins a round. With `None`, the last findings stay, and the runner asks again after [`LOOK_AGAIN`].
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round>;

    /// Takes the result of a job. `seen` is from after the job. It may change the rest of the round.
    fn on_outcome(&mut self, seen: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round);
}

/// One run of a chore. It ends when `jobs` is empty, and its findings then replace those of the last round.
#[derive(Default)]
pub struct Round {
    /// The groups run one after another. The jobs of a group run together.
    pub jobs: VecDeque<Vec<Job>>,
    /// The round does not wait for these. A later round begins with their outcomes. Only `decide` may add them.
    pub detached: Vec<Job>,
    pub findings: Vec<Finding>,
    /// The lines for the daemon's log.
    pub log: Vec<(Level, String)>,
    /// The time from the end of this round to the next.
    pub wait: Duration,
    pub sooner: Option<Sooner>,
}

#[derive(Clone, Copy, Debug)]
pub enum Level {
    Debug,
    Info,
    Warn,
}

/// A condition that begins the next round before its time.
pub enum Sooner {
    Record(Box<dyn Fn(&Record) -> bool + Send + Sync>),
    /// Reports cause no change of the record, so the runner tests this condition at the given interval.
    Reports(Duration, Box<dyn Fn(Seen<'_>) -> bool + Send + Sync>),
}

impl Round {
    pub(super) fn every(wait: Duration) -> Self {
        Self { wait, ..Self::default() }
    }

    /// Adds jobs that run one after another.
    pub(super) fn with(mut self, jobs: impl IntoIterator<Item = Job>) -> Self {
        self.jobs.extend(jobs.into_iter().map(|job| vec![job]));
        self
    }

    pub(super) fn push(&mut self, job: Job) {
        self.jobs.push_back(vec![job]);
    }

    pub(super) fn note(&mut self, level: Level, line: String) {
        self.log.push((level, line));
    }
}

/// The time from `now` until the next multiple of `period`. Work that waits for such beats wakes an idle node only once.
pub fn calc_next_beat(now: Tick, period: Duration) -> Duration {
    let passed_ns = u128::from(now.as_nanos()) % period.as_nanos().max(1);
    period.saturating_sub(Duration::from_nanos(passed_ns as u64))
}
