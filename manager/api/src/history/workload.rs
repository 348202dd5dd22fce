//! What a member's sessions did in one step of time. Steps add up, so one type serves a sample, five minutes and a whole answer.
//!
//! Nodes store it as JSON, and send it to each other. Every field has a default, so a later build can add fields.

use pgstead_types::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long the steps of 10 s are kept. The steps of 5 min are kept as long as those of the series.
pub const FINE_KEPT_SECONDS: u32 = 3 * 3600;
/// A step keeps the statements with the most time.
pub const STATEMENTS_MAX: usize = 20;
const CHANGES_MAX: usize = 5;

/// The wait event of a session that waits for nothing. It computes, or waits for a free CPU.
pub const CPU: &str = "CPU";

/// For each wait event, the seconds that sessions have spent in it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Waits(pub BTreeMap<String, f32>);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Workload {
    pub at: WallTime,
    pub leads: bool,
    /// The time that its samples cover. Time in which no session worked is not sampled.
    pub seconds: f32,
    pub waits: Waits,
    /// The most time first.
    pub statements: Vec<StatementLoad>,
    /// Whether `pg_stat_statements` was read. Without it, statements have only their sampled time.
    pub has_counters: bool,
    /// Postgres has refused the texts. One statement with bytes that are not UTF-8 makes it refuse all.
    pub lacks_texts: bool,
    /// The execution time of all statements that have a usual time and use about their usual pages, and what it would usually have been.
    pub executed_ms: f32,
    pub usually_ms: f32,
    pub logins: f32,
    /// The requests that gateways have begun to hold.
    pub held_requests: f32,
    pub sessions_peak: u32,
    pub sessions_usual: Option<f32>,
    pub sessions_max: u32,
    pub host: HostLoad,
    /// The longest one.
    pub pile_up: Option<PileUp>,
    pub old_transaction: Option<OldTransaction>,
    /// The statements that have changed the schema or the planner's statistics.
    pub changes: Vec<SchemaChange>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SchemaChange {
    pub at: WallTime,
    pub database: String,
    pub text: String,
}

/// Means over the step. CPU is counted in processors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostLoad {
    pub cpus: Option<f32>,
    pub cpu_used: Option<f32>,
    pub cpu_of_member: Option<f32>,
    pub cpu_limit: Option<f32>,
    /// The share of the time in which a process of the member waited for a CPU, from 0 to 1.
    pub cpu_wait: Option<f32>,
    /// The time of one read or write of the member's device, with its wait in the queue.
    pub disk_ms: Option<f32>,
    /// The time of a test flush beside the WAL.
    pub flush_ms: Option<f32>,
    /// The time until enough standbys have flushed a commit.
    pub standby_ms: Option<f32>,
}

/// The oid of a statement's database, and its `queryid`. A statement without one has a checksum of its text.
pub type StatementId = (u32, i64);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatementLoad {
    pub id: StatementId,
    pub database: String,
    /// Empty if it is unknown, or if an earlier step of the same answer has it.
    pub text: String,
    pub waits: Waits,
    /// These count a call when it ends.
    pub calls: f32,
    pub total_ms: f32,
    pub blocks: f32,
    pub blocks_read: f32,
    pub temp_blocks: f32,
    /// What the member had learned before this step.
    pub usual: Option<Usual>,
    /// It first ran within the last half hour, on a member that had other work before.
    pub is_new: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usual {
    pub call_ms: f32,
    pub blocks_per_call: f32,
    pub calls_per_second: Option<f32>,
}

/// The sessions that wait, directly or not, for one that waits for no lock.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PileUp {
    pub blocked: u32,
    pub waited_ms: f32,
    pub blocker: Blocker,
    /// The blocked session that most of the others queue behind, such as a migration.
    pub queue_head: Option<Blocker>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Blocker {
    /// 0 stands for a prepared transaction.
    pub pid: u32,
    /// As in `pg_stat_activity`. For a process that is no client, its kind.
    pub state: String,
    pub wait: Option<String>,
    pub application: String,
    /// Its running statement, or its last one.
    pub text: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OldTransaction {
    pub pid: u32,
    pub database: String,
    pub age_ms: f32,
    /// The transactions that have written since it began.
    pub xids: u32,
}

impl Waits {
    pub fn add(&mut self, event: &str, seconds: f32) {
        *self.0.entry(event.to_string()).or_default() += seconds;
    }

    fn add_all(&mut self, other: &Self) {
        other.0.iter().for_each(|(event, seconds)| self.add(event, *seconds));
    }

    /// The seconds in the events that begin with one of `prefixes`.
    pub fn seconds_in(&self, prefixes: &[&str]) -> f32 {
        let is_meant = |event: &str| prefixes.iter().any(|prefix| event.starts_with(prefix));
        self.0.iter().filter(|(event, _)| is_meant(event)).fold(0.0, |sum, (_, seconds)| sum + seconds)
    }

    pub fn seconds(&self) -> f32 {
        self.seconds_in(&[""])
    }

    pub fn longest_first(&self) -> Vec<(&str, f32)> {
        let mut all = Vec::from_iter(self.0.iter().map(|(event, seconds)| (event.as_str(), *seconds)));
        all.sort_by(|one, other| other.1.total_cmp(&one.1));
        all
    }
}

impl StatementLoad {
    /// The samples miss short calls, and the counters miss a call that still runs or that has failed.
    pub fn seconds(&self) -> f32 {
        self.waits.seconds().max(self.total_ms / 1000.0)
    }

    pub fn per_call(&self, total: f32) -> Option<f32> {
        (self.calls > 0.0).then(|| total / self.calls)
    }

    /// Whether a call uses `factor` times its usual pages.
    pub fn uses_more_pages(&self, factor: f32) -> bool {
        self.usual
            .zip(self.per_call(self.blocks))
            .is_some_and(|(usual, blocks)| blocks >= factor * usual.blocks_per_call)
    }

    fn add(&mut self, other: &Self) {
        if self.text.is_empty() {
            (self.text, self.database) = (other.text.clone(), other.database.clone());
        }
        self.waits.add_all(&other.waits);
        self.calls += other.calls;
        self.total_ms += other.total_ms;
        self.blocks += other.blocks;
        self.blocks_read += other.blocks_read;
        self.temp_blocks += other.temp_blocks;
        self.usual = self.usual.or(other.usual);
        self.is_new |= other.is_new;
    }
}

impl HostLoad {
    /// The local flush comes first, because a leader sends only flushed WAL.
    pub fn commit_ms(&self) -> Option<f32> {
        self.flush_ms.into_iter().chain(self.standby_ms).reduce(|flush, standby| flush + standby)
    }

    /// A file system without a block device of its own has only the test flush.
    pub fn disk_latency_ms(&self) -> Option<f32> {
        self.disk_ms.or(self.flush_ms)
    }

    /// `share` is the weight of `other`, from 0 to 1.
    fn blend(self, other: Self, share: f32) -> Self {
        let mean = |field: fn(&Self) -> Option<f32>| match (field(&self), field(&other)) {
            (Some(own), Some(others)) => Some(own + (others - own) * share),
            (own, others) => own.or(others),
        };
        Self {
            cpus: mean(|one| one.cpus),
            cpu_used: mean(|one| one.cpu_used),
            cpu_of_member: mean(|one| one.cpu_of_member),
            cpu_limit: mean(|one| one.cpu_limit),
            cpu_wait: mean(|one| one.cpu_wait),
            disk_ms: mean(|one| one.disk_ms),
            flush_ms: mean(|one| one.flush_ms),
            standby_ms: mean(|one| one.standby_ms),
        }
    }
}

impl Workload {
    /// The sum of these steps, oldest first, at the time of the first.
    pub fn sum<'a>(steps: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut steps = steps.into_iter();
        let mut sum = steps.next().cloned().unwrap_or_default();
        steps.for_each(|step| sum.add(step));
        sum.rank_statements();
        sum
    }

    fn add(&mut self, other: &Self) {
        self.seconds += other.seconds;
        self.host = self.host.blend(other.host, other.seconds / self.seconds.max(f32::MIN_POSITIVE));
        self.leads |= other.leads;
        self.waits.add_all(&other.waits);
        for statement in &other.statements {
            match self.statements.iter_mut().find(|known| known.id == statement.id) {
                Some(known) => known.add(statement),
                None => self.statements.push(statement.clone()),
            }
        }
        self.has_counters |= other.has_counters;
        self.lacks_texts |= other.lacks_texts;
        self.executed_ms += other.executed_ms;
        self.usually_ms += other.usually_ms;
        self.logins += other.logins;
        self.held_requests += other.held_requests;
        self.sessions_peak = self.sessions_peak.max(other.sessions_peak);
        self.sessions_usual = self.sessions_usual.or(other.sessions_usual);
        self.sessions_max = self.sessions_max.max(other.sessions_max);
        if other.pile_up.as_ref().map(PileUp::weight) > self.pile_up.as_ref().map(PileUp::weight) {
            self.pile_up.clone_from(&other.pile_up);
        }
        if other.old_transaction.as_ref().map(|old| old.xids) > self.old_transaction.as_ref().map(|old| old.xids) {
            self.old_transaction.clone_from(&other.old_transaction);
        }
        self.changes.extend(other.changes.iter().cloned());
    }

    /// Puts the statements in order, and drops the statements and changes beyond the limits.
    pub fn rank_statements(&mut self) {
        self.statements.sort_by(|one, other| other.seconds().total_cmp(&one.seconds()));
        self.statements.truncate(STATEMENTS_MAX);
        self.changes.truncate(CHANGES_MAX);
    }

    pub fn statement(&self, id: StatementId) -> Option<&StatementLoad> {
        self.statements.iter().find(|statement| statement.id == id)
    }

    /// The time that all sessions have worked or waited.
    pub fn session_seconds(&self) -> f32 {
        self.waits.seconds().max(self.statements.iter().map(StatementLoad::seconds).sum())
    }

    /// An amount for each covered second. For seconds of sessions, that is their mean number.
    pub fn per_second(&self, amount: f32) -> f32 {
        if self.seconds > 0.0 { amount / self.seconds } else { 0.0 }
    }

    /// How many times as long as usual the statements have taken.
    pub fn slowdown(&self) -> Option<f32> {
        (self.usually_ms > 0.0).then(|| self.executed_ms / self.usually_ms)
    }
}

impl PileUp {
    fn weight(&self) -> f32 {
        self.blocked as f32 * self.waited_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(seconds: f32, flush_ms: f32, waited_ms: f32, statements: std::ops::Range<i64>) -> Workload {
        let statement = |id| StatementLoad { id: (5, id), calls: 1.0, total_ms: id as f32, ..StatementLoad::default() };
        Workload {
            seconds,
            host: HostLoad { flush_ms: Some(flush_ms), ..HostLoad::default() },
            pile_up: Some(PileUp { blocked: 3, waited_ms, ..PileUp::default() }),
            statements: statements.map(statement).collect(),
            ..Workload::default()
        }
    }

    #[test]
    fn a_sum_weighs_means_by_time_and_keeps_the_worst_pile_up_and_the_costliest_statements() {
        let sum = Workload::sum(&[step(30.0, 1.0, 9000.0, 0..20), step(10.0, 5.0, 2000.0, 10..30)]);
        assert_eq!((sum.seconds, sum.host.flush_ms, sum.host.disk_ms), (40.0, Some(2.0), None));
        assert_eq!(sum.pile_up.as_ref().unwrap().waited_ms, 9000.0);
        assert!(sum.statements.len() == STATEMENTS_MAX && sum.statement((5, 9)).is_none());
        assert_eq!((sum.statements[0].id.1, sum.statements[0].calls, sum.statements[0].total_ms), (19, 2.0, 38.0));
    }

    #[test]
    fn a_step_of_another_build_is_read() {
        let read: Workload = serde_json::from_str(r#"{"seconds":10,"newer":1,"host":{"newer":2}}"#).unwrap();
        assert_eq!(read, Workload { seconds: 10.0, ..Workload::default() });
    }
}
