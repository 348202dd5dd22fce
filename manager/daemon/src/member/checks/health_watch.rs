//! Detects problems of a member that a single probe cannot show: replication that the upstream keeps refusing, stuck recovery, a crash
//! loop, a hung Postgres, checksum failures, and storage that accepts no writes.

use crate::member::periodic::Periodic;
use crate::member_state::durable_notes::Notes;
use pgstead_replication::instance::{RecoveryProgress, UpstreamSource};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{DataSeen, MemberReport, PostgresSeen, Upstream};
use pgstead_types::{Bytes, Incarnation, Tick, Trouble};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// After a standby has not streamed for this long, its upstream is asked whether it still has the needed WAL. The question is repeated at
/// the same interval.
const UNSTREAMED: Duration = Duration::from_secs(5);
/// Recovery counts as stuck if it stays at the same WAL segment and reads nothing for this long. Postgres polls ten times per second, so
/// after minutes the awaited WAL is not going to arrive.
const STUCK: Duration = Duration::from_secs(120);
/// Recovery also counts as stuck if it has opened no new segment for this long, and has mostly slept meanwhile. It then lacks WAL.
/// An election may wait for this verdict.
const STARVED: Duration = Duration::from_secs(6);
/// This many starts of Postgres after unplanned exits, within `LOOP_WINDOW`, count as a crash loop.
const LOOP_STARTS: usize = 5;
const LOOP_WINDOW: Duration = Duration::from_secs(600);
/// A crash loop is over once Postgres has answered for this long. The starts stay counted, so one more crash brings the finding back.
const LOOP_OVER: Duration = Duration::from_secs(30);
/// Postgres counts as hung if it has answered no probe for this long. A host that is only overloaded still answers occasionally.
const HUNG: Duration = Duration::from_secs(30);
/// How often Postgres' count of checksum failures is read.
const CHECKSUMS_EVERY: Duration = Duration::from_secs(15);
/// How often a test write goes to the volume, and how long it may take before the storage counts as stuck. A busy disk needs a second.
const STORAGE_EVERY: Duration = Duration::from_secs(10);
const STORAGE_STUCK: Duration = Duration::from_secs(15);
/// The storage counts as unwritable after this many failed test writes in a row. A single failure may come from a short burst.
const STORAGE_FAILURES: u32 = 2;

/// The history of one member's health checks. A restart of the daemon resets it, except for checksum failures, which are in the notes.
#[derive(Default)]
pub struct HealthWatch {
    unstreamed_since: Option<Tick>,
    upstream_wal: UpstreamWalCheck,
    unanswered_since: Option<Tick>,
    unanswered_replay: FurthestSegment,
    starved: Starvation,
    recovery: Option<(RecoveryProgress, Tick)>,
    /// The incarnation whose WAL recovery made no progress, and the reason. It is remembered so that the member still reports the problem
    /// after Postgres has been stopped.
    stuck: Option<(Incarnation, String)>,
    starts: VecDeque<Tick>,
    /// When Postgres first answered after it was last restarted from an unplanned exit.
    answers_since: Option<Tick>,
    /// Whether pgstead itself stopped Postgres the last time, so that the next start is not counted as a crash.
    stopped_on_purpose: bool,
    checksums: Periodic<(Incarnation, Result<u64, InstanceError>)>,
    storage: Storage,
}

/// The last WAL segment that replay has come to, and when.
#[derive(Default)]
struct FurthestSegment(Option<(Option<String>, Tick)>);

impl FurthestSegment {
    /// Returns when replay last came to a new segment, or `first` if it has not since the first look.
    fn note(&mut self, progress: &RecoveryProgress, first: Tick, now: Tick) -> Tick {
        let segment = progress.segment().map(str::to_string);
        let (furthest, at) = self.0.get_or_insert_with(|| (segment.clone(), first));
        if segment > *furthest {
            (*furthest, *at) = (segment, now);
        }
        *at
    }
}

#[derive(Default)]
struct Starvation {
    furthest: FurthestSegment,
    /// How many more looks at that segment have found the startup process asleep than awake.
    asleep: i64,
}

impl Starvation {
    /// Returns whether recovery waits for WAL that does not come.
    fn note(&mut self, progress: &RecoveryProgress, now: Tick) -> bool {
        let since = self.furthest.note(progress, now, now);
        self.asleep = if since == now { 0 } else { self.asleep + if progress.sleeps { 1 } else { -1 } };
        self.asleep > 0 && now.since(since) >= STARVED
    }
}

/// The check of whether a standby's upstream still has the WAL that the standby needs next.
#[derive(Default)]
struct UpstreamWalCheck {
    /// The upstream that is asked whether it has the needed WAL. Its answer is discarded when the standby gets another upstream.
    upstream: Option<Upstream>,
    question: Periodic<Result<Option<String>, InstanceError>>,
    why: Option<String>,
}

#[derive(Default)]
struct Storage {
    check: Periodic<Result<Bytes, InstanceError>>,
    free: Option<Bytes>,
    failures: u32,
    why: String,
    /// Whether the last test write found the file system stopped, and Postgres has not been stopped for it since.
    needs_remount: bool,
    /// When the volume was last opened again because its data could not be read.
    reopened: Option<Tick>,
}

impl HealthWatch {
    /// Notes that Postgres is about to be stopped on purpose, so that the next start is not counted as a crash.
    pub fn note_planned_stop(&mut self) {
        self.stopped_on_purpose = true;
    }
    /// The volume's free space at the last successful test write.
    pub fn free(&self) -> Option<Bytes> {
        self.storage.free
    }
    /// Counts the coming start of Postgres towards a crash loop, unless the last stop was on purpose.
    pub fn note_start(&mut self) {
        if !std::mem::take(&mut self.stopped_on_purpose) {
            self.answers_since = None;
            self.starts.push_back(Tick::now());
            if self.starts.len() > LOOP_STARTS {
                self.starts.pop_front();
            }
        }
    }

    /// A start that finds no checkpoint never comes to replay, which shows all other damage of the WAL. `error` ends with the server log.
    pub fn note_failed_start(&mut self, of: Incarnation, error: &str) {
        if lacks_checkpoint(error) {
            self.stuck = Some((of, "the WAL of its last checkpoint is damaged or missing; check its disk".to_string()));
        }
    }
    /// The crashes of the old data say nothing about a new copy.
    pub fn note_copy(&mut self) {
        self.starts.clear();
    }

    /// Whether to kill a standby, so that its file system can be mounted again. Postgres survives there if only its WAL receiver writes.
    /// A standby that still streams may be acknowledging commits.
    pub fn takes_down_for_remount(&mut self, seen: &MemberReport) -> bool {
        let is_cut_off = seen.as_standby().is_some_and(|it| !it.receiver.is_some_and(|receiver| receiver.streaming));
        is_cut_off && self.storage.take_remount()
    }

    /// Whether to open the volume again, because its data is not recognised. In Linux 6.12, ext4 also refuses reads after an error.
    /// The agent then begins no step whose failure would lead to the remount.
    pub fn reopens_unreadable(&mut self, seen: &MemberReport) -> bool {
        let is_down = matches!(seen.postgres, PostgresSeen::Down { .. });
        is_down && self.storage.take_reopening(&seen.data, Tick::now())
    }

    /// Returns the troubles, which the agent reads. Queries and writes run in the background. `source` gives the address and credentials for connecting to an upstream.
    pub async fn look(
        &mut self,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        seen: &MemberReport,
        notes: &mut Notes,
        source: impl Fn(Upstream) -> Option<UpstreamSource>,
    ) -> Vec<Trouble> {
        let now = Tick::now();
        let mut troubles = Vec::new();
        if seen.as_primary().is_some() || seen.as_standby().is_some() {
            self.answers_since.get_or_insert(now);
        }
        troubles.extend(self.crash_loop(now));
        troubles.extend(self.answers(instance, seen, now).await);
        troubles.extend(self.stream(instance, seen, now, source));
        troubles.extend(self.recovery(instance, cluster, seen, now).await);
        troubles.extend(self.checksums(instance, seen, notes));
        if seen.volume_present && seen.identity().is_some() {
            troubles.extend(self.storage.look(instance));
        }
        troubles
    }

    fn crash_loop(&self, now: Tick) -> Option<Trouble> {
        let lately = self.starts.iter().filter(|at| now.since(**at) < LOOP_WINDOW).count();
        let is_over = self.answers_since.is_some_and(|since| now.since(since) >= LOOP_OVER);
        (lately >= LOOP_STARTS && !is_over).then_some(Trouble::CrashLoop { starts: lately as u32 })
    }

    async fn answers(&mut self, instance: &AnyInstance, seen: &MemberReport, now: Tick) -> Option<Trouble> {
        let PostgresSeen::Unresponsive { why } = &seen.postgres else {
            (self.unanswered_since, self.unanswered_replay) = Default::default();
            return None;
        };
        let since = *self.unanswered_since.get_or_insert(now);
        // A hung member is killed. A standby that streams may be acknowledging commits, and a replay that advances would begin again.
        let progress = instance.recovery_progress().await;
        let advanced = progress.as_ref().map_or(since, |progress| self.unanswered_replay.note(progress, since, now));
        let streams = progress.is_some_and(|progress| progress.streams);
        (!streams && now.since(advanced) >= HUNG).then(|| Trouble::Hung { why: why.clone() })
    }

    fn stream(
        &mut self,
        instance: &Arc<AnyInstance>,
        seen: &MemberReport,
        now: Tick,
        source: impl Fn(Upstream) -> Option<UpstreamSource>,
    ) -> Option<Trouble> {
        let standby = seen.as_standby();
        let upstream = standby.and_then(|standby| standby.upstream);
        if upstream != self.upstream_wal.upstream {
            self.upstream_wal = UpstreamWalCheck { upstream, ..UpstreamWalCheck::default() };
            self.unstreamed_since = None;
        }
        let (Some(upstream), Some(standby)) = (upstream, standby) else { return None };
        if standby.receiver.is_some_and(|receiver| receiver.streaming) {
            // A WAL receiver can appear to stream for a moment between two attempts that its upstream refuses. So the standby counts as
            // streaming again only if it has just received a message.
            if standby.receiver.is_some_and(|receiver| receiver.silent_ms < 1000) {
                self.unstreamed_since = None;
                self.upstream_wal = UpstreamWalCheck { upstream: Some(upstream), ..UpstreamWalCheck::default() };
            }
            return None;
        }
        let since = *self.unstreamed_since.get_or_insert(now);
        if now.since(since) < UNSTREAMED {
            return None;
        }
        let (check, position) = (&mut self.upstream_wal, standby.position?);
        match check.question.take() {
            Some(Ok(why)) => check.why = why,
            // The upstream may be down or may admit no connections. Its last answer stays.
            Some(Err(error)) => tracing::debug!(%error, "cannot ask the upstream for its WAL"),
            None => {}
        }
        if check.question.is_due(UNSTREAMED)
            && let Some(source) = source(upstream)
        {
            let instance = instance.clone();
            check.question.start(None, async move { instance.stream_refusal(&source, position).await });
        }
        check.why.clone().map(|why| Trouble::StreamRefused { why })
    }

    async fn recovery(
        &mut self,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        seen: &MemberReport,
        now: Tick,
    ) -> Option<Trouble> {
        if !matches!(seen.postgres, PostgresSeen::Starting) {
            (self.recovery, self.starved) = Default::default();
            let down = matches!(seen.postgres, PostgresSeen::Down { .. });
            self.stuck = self.stuck.take().filter(|(of, _)| down && seen.incarnation() == Some(*of));
            return self.stuck.clone().map(|(_, why)| Trouble::RecoveryStuck { why });
        }
        let progress = instance.recovery_progress().await?;
        // Only a head gets WAL before it is consistent.
        if self.starved.note(&progress, now) && cluster.head().is_none() {
            let why = "its WAL ends before its data is consistent".to_string();
            self.stuck = seen.incarnation().map(|of| (of, why.clone()));
            return Some(Trouble::RecoveryStuck { why });
        }
        let mark = RecoveryProgress { sleeps: false, streams: false, has_receiver: false, ..progress };
        match &self.recovery {
            Some((before, since)) if *before == mark => {
                let stuck = now.since(*since) >= STUCK;
                // Do not say for how long recovery has been stuck. Otherwise every probe would change the member's report and send it
                // again.
                let why = format!("it is stuck at {:?} and reads nothing", mark.title);
                if stuck {
                    self.stuck = seen.incarnation().map(|of| (of, why.clone()));
                }
                stuck.then_some(Trouble::RecoveryStuck { why })
            }
            _ => {
                self.recovery = Some((mark, now));
                None
            }
        }
    }

    /// Reports checksum failures. Postgres resets its counter after a crash, so the count is saved in the notes with the incarnation.
    fn checksums(&mut self, instance: &Arc<AnyInstance>, seen: &MemberReport, notes: &mut Notes) -> Option<Trouble> {
        match self.checksums.take() {
            None | Some((_, Ok(0))) => {}
            Some((incarnation, Ok(failures))) => {
                if let Err(error) = notes.change(|noted| noted.corrupted = Some((incarnation, failures))) {
                    tracing::error!(%error, %incarnation, "cannot record that pages have wrong checksums");
                    return Some(Trouble::Corrupted { failures });
                }
            }
            Some((_, Err(error))) => tracing::debug!(%error, "cannot count wrong checksums now"),
        }
        let incarnation = seen.incarnation()?;
        if (seen.as_primary().is_some() || seen.as_standby().is_some()) && self.checksums.is_due(CHECKSUMS_EVERY) {
            let instance = instance.clone();
            self.checksums.start(None, async move { (incarnation, instance.checksum_failures().await) });
        }
        let (of, failures) = notes.get().corrupted?;
        (of == incarnation).then_some(Trouble::Corrupted { failures })
    }
}

/// The log may also hold earlier starts, and the refusals of logins during this one.
fn lacks_checkpoint(log: &str) -> bool {
    let is_cause =
        |line: &&str| (line.contains("FATAL") || line.contains("PANIC")) && !line.contains("database system is");
    log.lines().rfind(is_cause).is_some_and(|line| line.contains("could not locate a valid checkpoint record"))
}

impl Storage {
    fn note(&mut self, outcome: Result<Bytes, InstanceError>) {
        self.needs_remount = outcome.as_ref().is_err_and(InstanceError::needs_remount);
        match outcome {
            Ok(free) => (self.failures, self.free) = (0, Some(free)),
            Err(error) => (self.failures, self.why) = (self.failures + 1, crate::error_chain::chain(&error)),
        }
    }

    fn take_remount(&mut self) -> bool {
        self.failures >= STORAGE_FAILURES && std::mem::take(&mut self.needs_remount)
    }

    fn take_reopening(&mut self, data: &DataSeen, now: Tick) -> bool {
        let is_due =
            matches!(data, DataSeen::Foreign { .. }) && self.reopened.is_none_or(|at| now.since(at) >= STORAGE_EVERY);
        if is_due {
            self.reopened = Some(now);
        }
        is_due
    }

    fn look(&mut self, instance: &Arc<AnyInstance>) -> Option<Trouble> {
        if let Some(outcome) = self.check.take() {
            self.note(outcome);
        }
        if self.check.is_due(STORAGE_EVERY) {
            let instance = instance.clone();
            self.check.start(None, async move { instance.check_storage().await });
        }
        if self.check.running_for().is_some_and(|time| time >= STORAGE_STUCK) {
            let why = "a write does not return; is the device suspended (`dmsetup info`), or does its disk hang?";
            return Some(Trouble::Unwritable { why: why.to_string() });
        }
        (self.failures >= STORAGE_FAILURES).then(|| Trouble::Unwritable { why: self.why.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recovery_that_sleeps_at_one_segment_is_starved() {
        let is_starved = |sleeps: bool, segments_per_minute: u64| {
            let mut watch = Starvation::default();
            (1..60).any(|second| {
                let title = format!("startup recovering {:024X}", second * segments_per_minute / 60);
                watch.note(
                    &RecoveryProgress { title, read_mib: 0, sleeps, streams: false, has_receiver: false },
                    Tick::from_millis(second * 1000),
                )
            })
        };
        assert!(is_starved(true, 0));
        assert!(!is_starved(false, 0) && !is_starved(true, 12));
    }

    #[test]
    fn only_a_file_system_that_stays_stopped_is_remounted() {
        use rustix::io::Errno;
        let remounts = |errors: &[Errno]| {
            let mut storage = Storage::default();
            for errno in errors {
                storage.note(Err(InstanceError::File { doing: "write", path: "probe".into(), error: (*errno).into() }));
            }
            [storage.take_remount(), storage.take_remount()]
        };
        assert_eq!(remounts(&[Errno::ROFS, Errno::ROFS]), [true, false]);
        assert_eq!(remounts(&[Errno::NOSPC, Errno::IO]), [true, false]);
        assert_eq!(remounts(&[Errno::IO]), [false, false]);
        assert_eq!(remounts(&[Errno::NOSPC, Errno::NOSPC]), [false, false]);
    }

    #[test]
    fn only_unreadable_data_reopens_its_volume_and_not_at_every_turn() {
        let (mut storage, start) = (Storage::default(), Tick::from_millis(1000));
        let unreadable = DataSeen::Foreign { why: "pg_control cannot be read: Input/output error".to_string() };
        assert!(
            !storage.take_reopening(&DataSeen::Absent, start) && !storage.take_reopening(&DataSeen::Partial, start)
        );
        let turns = [start, start + STORAGE_EVERY / 2, start + STORAGE_EVERY];
        assert_eq!(turns.map(|now| storage.take_reopening(&unreadable, now)), [true, false, true]);
    }

    #[test]
    fn only_the_cause_of_the_last_failed_start_counts() {
        let damaged =
            "PANIC:  could not locate a valid checkpoint record\nFATAL:  the database system is starting up\n";
        assert!(lacks_checkpoint(damaged));
        assert!(!lacks_checkpoint(&format!("{damaged}FATAL:  could not access file \"missing\"")));
    }

    #[test]
    fn a_crash_loop_ends_when_postgres_stays_up_and_returns_with_the_next_crash() {
        let mut watch = HealthWatch::default();
        (0..LOOP_STARTS).for_each(|_| watch.note_start());
        let up = Tick::now();
        watch.answers_since = Some(up);
        assert!(watch.crash_loop(up + LOOP_OVER / 2).is_some());
        assert_eq!(watch.crash_loop(up + LOOP_OVER), None);
        watch.note_start();
        assert!(watch.crash_loop(up + LOOP_OVER).is_some());
    }
}
