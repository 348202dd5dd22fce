//! Makes one member's steps of the workload. It asks Postgres only after a sample has shown that sessions work.

use super::findings::Troubles;
use super::level::{Learning, Level};
use super::pile_up::find_pile_up;
use super::statements::{Growth, Statements};
use crate::history::rates::Reading;
use crate::tasks;
use pgstead_api::history::workload::{HostLoad, OldTransaction, PileUp, Workload};
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::{ActiveSessions, MissingExtension};
use pgstead_types::{Finding, Tick, WallTime};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The looks at the active sessions in one step, from this mean number of them on. A quieter member gets one look.
const LOOKS: u32 = 10;
const LOOKS_FROM_SESSIONS: f32 = 0.1;
/// The list of blockers needs a login, so only one in this many looks at a pile-up reads it. The first does, because it may end at once.
const BLOCKERS_EVERY: u32 = 5;
/// The test logins and autovacuum of an idle cluster commit less often.
const IDLE_COMMITS_PER_SECOND: f32 = 2.0;
const SESSIONS: Learning = Learning { weight_min: 2.0, unusual: 2.0, horizon_seconds: 1800.0 };
/// After Postgres had no counters, it is asked again only this much later.
const COUNTERS_PAUSE: Duration = Duration::from_secs(60);
/// The limit for each question. All members of the node wait for the slowest before their next sample.
const QUESTION_TIME_MAX: Duration = Duration::from_secs(2);

/// What the sampler knows at the end of a step.
pub struct Moment<'a> {
    pub instance: &'a Arc<AnyInstance>,
    pub at: WallTime,
    pub leads: bool,
    pub period: Duration,
    /// The previous reading, if it is comparable.
    pub before: Option<&'a Reading>,
    pub now: &'a Reading,
    /// Without the latencies of the device and of the standbys.
    pub host: HostLoad,
    /// The number of standbys that a commit waits for.
    pub standbys_needed: u8,
    pub extension: MissingExtension,
}

/// The sessions at one instant, and sometimes the blocker behind their waits.
type Look = (ActiveSessions, Option<PileUp>);

#[derive(Default)]
pub struct WorkloadWatch {
    is_primary: bool,
    /// The looks of the running step. Their task ends when this is dropped.
    looks: Option<mpsc::Receiver<Look>>,
    has_inherited: bool,
    last_pile_up: Option<PileUp>,
    statements: Statements,
    lacked_counters: Option<Tick>,
    sessions: Level,
    troubles: Troubles,
}

impl Moment<'_> {
    fn growth(&self, counter: fn(&Reading) -> Option<f64>) -> f32 {
        let grown = self.before.and_then(|before| Some(counter(self.now)? - counter(before)?));
        grown.unwrap_or(0.0).max(0.0) as f32
    }

    fn seconds(&self) -> f32 {
        self.before.map_or(self.period, |before| self.now.at.since(before.at)).as_secs_f32()
    }

    fn has_work(&self) -> bool {
        let transactions = self.growth(|it| it.postgres.commits) + self.growth(|it| it.postgres.rollbacks);
        self.now.postgres.working > 0.0
            || self.now.waiting_clients > 0.0
            || transactions > IDLE_COMMITS_PER_SECOND * self.seconds().max(10.0)
    }

    fn disk_ms(&self) -> Option<f32> {
        let requests = self.growth(|it| it.disk.requests);
        (requests > 0.0).then(|| self.growth(|it| it.disk.requests_ms) / requests)
    }
}

impl WorkloadWatch {
    /// Returns the step that ends now, unless the member was idle, and the findings.
    /// `earlier_steps` reads the last steps of the cluster's leaders. It is awaited at most once in a leader's time.
    pub async fn end_step(
        &mut self,
        moment: Moment<'_>,
        earlier_steps: impl Future<Output = Vec<Workload>>,
    ) -> (Option<Workload>, Vec<Finding>) {
        // A standby's traffic says nothing about what is usual for a leader.
        if self.is_primary != moment.now.postgres.is_primary {
            *self = Self { is_primary: moment.now.postgres.is_primary, ..Self::default() };
        }
        let mut arrived = self.looks.take();
        let (looks, pile_ups): (Vec<_>, Vec<_>) = std::iter::from_fn(|| arrived.as_mut()?.try_recv().ok()).unzip();
        let (sessions, seconds) = (moment.now.postgres.sessions as f32, moment.seconds());
        let sessions_usual = self.sessions.usual(SESSIONS);
        self.sessions.learn(sessions.max(1.0), 1.0, seconds, SESSIONS);
        if !moment.has_work() && looks.iter().all(|look| look.waits.is_empty()) {
            return (None, self.troubles.note(&Workload::default()));
        }
        let mut step = Workload {
            at: moment.at,
            leads: moment.leads,
            seconds,
            logins: moment.growth(|it| it.postgres.logins),
            held_requests: moment.now.waiting_clients as f32,
            sessions_peak: sessions as u32,
            sessions_usual,
            host: HostLoad { disk_ms: moment.disk_ms(), ..moment.host },
            ..Workload::default()
        };
        add_looks(&mut step, &looks, moment.standbys_needed);
        let waited_ms = looks.iter().filter_map(|look| look.lock_wait_ms).fold(0.0, f64::max) as f32;
        step.pile_up = pile_ups.into_iter().flatten().max_by_key(|it| it.blocked).map(|it| PileUp { waited_ms, ..it });
        if step.leads && !std::mem::replace(&mut self.has_inherited, true) {
            self.statements.inherit(&earlier_steps.await);
        }
        let growth = self.count_statements(&moment, &mut step).await;
        step.has_counters = growth.is_some();
        let mut growth = growth.unwrap_or_default();
        for group in looks.iter().flat_map(|look| &look.groups) {
            self.statements.sample(&mut growth, group, seconds / looks.len() as f32, moment.now.at);
        }
        self.statements.finish(growth, &mut step, moment.now.at);
        let last = std::mem::replace(&mut self.last_pile_up, step.pile_up.clone());
        if step.pile_up.is_none() {
            step.pile_up = last.filter(|last| is_aftermath(&step, last));
        }
        let is_busy =
            moment.now.postgres.active > 0.0 || step.per_second(step.session_seconds()) >= LOOKS_FROM_SESSIONS;
        self.looks = Some(start_looks(moment.instance.clone(), if is_busy { LOOKS } else { 1 }, moment.period));
        let findings = self.troubles.note(&step);
        (Some(step), findings)
    }

    async fn count_statements(&mut self, moment: &Moment<'_>, step: &mut Workload) -> Option<Growth> {
        let (instance, now) = (moment.instance, moment.now.at);
        let has_restarted = moment.before.is_none();
        if !has_restarted && self.lacked_counters.is_some_and(|at| now.since(at) < COUNTERS_PAUSE) {
            return None;
        }
        let counters = answer_of(instance.statement_counters(moment.extension)).await?;
        self.lacked_counters = counters.is_none().then_some(now);
        let growth = self.statements.count(counters?, now);
        let texts = answer_of(instance.statement_texts(&self.statements.lacking_texts(&growth))).await;
        step.lacks_texts = texts.is_none();
        self.statements.name(texts.unwrap_or_default());
        Some(growth)
    }
}

/// Postgres counts a call's time when the call ends. So the waits of a pile-up appear once more in the step after it, where no look saw them.
fn is_aftermath(step: &Workload, last: &PileUp) -> bool {
    step.statements.iter().any(|one| one.total_ms - 1000.0 * one.waits.seconds() >= last.waited_ms)
}

/// A question without an answer leaves its part of the step empty.
async fn answer_of<T, E: std::error::Error>(question: impl Future<Output = Result<T, E>>) -> Option<T> {
    let answer = tokio::time::timeout(QUESTION_TIME_MAX, question).await.ok()?;
    answer.inspect_err(|error| tracing::debug!(%error, "a part of the workload is missing")).ok()
}

/// The looks are spread evenly over the next period.
fn start_looks(instance: Arc<AnyInstance>, count: u32, period: Duration) -> mpsc::Receiver<Look> {
    let (sender, arrived) = mpsc::channel(count as usize);
    tasks::spawn(async move {
        let mut ticks = tokio::time::interval(period / count);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        ticks.reset_after(period / count / 2);
        let mut jammed_looks = 0;
        for _ in 0..count {
            ticks.tick().await;
            if sender.is_closed() {
                break;
            }
            let Some(look) = answer_of(instance.active_sessions()).await else { continue };
            let mut pile_up = None;
            if let Some(waited_ms) = look.lock_wait_ms {
                if jammed_looks % BLOCKERS_EVERY == 0 {
                    pile_up =
                        answer_of(instance.queries()).await.and_then(|seen| find_pile_up(&seen, waited_ms as f32));
                }
                jammed_looks += 1;
            }
            let _ended = sender.try_send((look, pile_up));
        }
    });
    arrived
}

/// Each look stands for an equal part of the step.
fn add_looks(step: &mut Workload, looks: &[ActiveSessions], standbys_needed: u8) {
    let seconds = step.seconds / looks.len().max(1) as f32;
    for look in looks {
        look.waits.iter().for_each(|(event, sessions)| step.waits.add(event, *sessions as f32 * seconds));
        (step.sessions_peak, step.sessions_max) = (step.sessions_peak.max(look.sessions), look.sessions_max);
    }
    let standby_ms = |look: &ActiveSessions| {
        let flush_ms = look.standby_flushes_ms.get(usize::from(standbys_needed).checked_sub(1)?).copied();
        flush_ms.into_iter().chain(look.commit_wait_ms).reduce(f64::max)
    };
    let times = Vec::from_iter(looks.iter().filter_map(standby_ms));
    step.host.standby_ms = (!times.is_empty()).then(|| (times.iter().sum::<f64>() / times.len() as f64) as f32);
    let oldest = looks.last().and_then(|look| look.oldest_snapshot.clone());
    // Every running statement has a snapshot.
    step.old_transaction = oldest.filter(|it| it.age_ms >= f64::from(step.seconds) * 1000.0).map(|it| OldTransaction {
        pid: it.pid,
        database: it.database,
        age_ms: it.age_ms as f32,
        xids: it.xids,
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::history::workload::StatementLoad;

    #[test]
    fn only_time_that_no_look_has_seen_belongs_to_the_last_pile_up() {
        let after = |total_ms, seen_seconds| {
            let mut statement = StatementLoad { total_ms, ..StatementLoad::default() };
            statement.waits.add("CPU", seen_seconds);
            let step = Workload { statements: vec![statement], ..Workload::default() };
            is_aftermath(&step, &PileUp { waited_ms: 29_000.0, ..PileUp::default() })
        };
        assert_eq!([after(30_000.0, 0.0), after(30_000.0, 28.0), after(500.0, 0.0)], [true, false, false]);
    }

    #[test]
    fn a_commit_waits_for_the_slowest_of_the_standbys_that_it_needs_and_for_a_silent_one() {
        let look = ActiveSessions { standby_flushes_ms: vec![1.0, 80.0], ..ActiveSessions::default() };
        let silent = ActiveSessions { commit_wait_ms: Some(4000.0), ..look.clone() };
        let standby_ms = |looks: &[ActiveSessions], needed| {
            let mut step = Workload::default();
            add_looks(&mut step, looks, needed);
            step.host.standby_ms
        };
        let looks = [look];
        assert_eq!([0, 1, 2].map(|needed| standby_ms(&looks, needed)), [None, Some(1.0), Some(80.0)]);
        assert_eq!((standby_ms(&[silent], 1), standby_ms(&[], 1)), (Some(4000.0), None));
    }
}
