//! Compares a member's position with the WAL that it once had. The daemon and the simulation store the marks, and add the result to the
//! member's report.

use pgstead_types::record::{ClusterRecord, EpochConfig, Leadership};
use pgstead_types::report::wal_marks::{Replay, WalMarks};
use pgstead_types::report::{MemberReport, PostgresSeen, PrimarySeen, StandbySeen};
use pgstead_types::{Incarnation, Lsn, Position, Tick, Trouble};
use std::time::Duration;

/// How long a standby gets to stream its damaged WAL again, before it is rebuilt. It covers a restart of its Postgres.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default)]
pub struct WalWatch {
    marks: Option<WalMarks>,
    /// The incarnation that this run of the daemon has seen stream or lead. Its host cannot have been restored from a snapshot since.
    watched: Option<Incarnation>,
    /// All that a standby had received when its replay met damage. Unlike other marks, this lacks no last second.
    received: Option<(Incarnation, Position)>,
    /// Since when the member's WAL has been damaged under a confirmed leader.
    damaged_since: Option<Tick>,
}

impl WalWatch {
    pub fn found(marks: Option<WalMarks>) -> Self {
        Self { marks, ..Self::default() }
    }

    pub fn marks(&self) -> Option<WalMarks> {
        self.marks
    }

    /// The position for a promise. A member that has forgotten WAL must still tell the election of it.
    pub fn calc_promise(&self, incarnation: Incarnation, on_disk: Position) -> Position {
        let marks = self.marks.filter(|marks| marks.incarnation == incarnation);
        marks.map_or(on_disk, |marks| marks.flushed.max(on_disk))
    }

    /// Raises the marks to what `seen` shows, and adds them to `seen` if a decision may need them.
    pub fn look(&mut self, cluster: &ClusterRecord, seen: &mut MemberReport, now: Tick) {
        // The WAL of a source may be replaced, and a first leader's is not the cluster's yet.
        let has_own_wal = !matches!(cluster.leadership, Leadership::Following { .. }) && !cluster.begins();
        self.marks = self.marks.filter(|_| has_own_wal);
        let Some(identity) = seen.identity() else { return };
        let (incarnation, postgres_major) = (identity.incarnation, identity.postgres_major);
        let is_steady = match &seen.postgres {
            PostgresSeen::Primary(primary) => primary.epoch.is_some(),
            PostgresSeen::Standby(standby) => standby.receiver.is_some_and(|receiver| receiver.streaming),
            PostgresSeen::Down { .. } | PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => false,
        };
        if is_steady {
            self.watched = Some(incarnation);
        }
        if !has_own_wal {
            return;
        }
        let held = self.marks.filter(|it| (it.incarnation, it.postgres_major) == (incarnation, postgres_major));
        let mut marks = held.unwrap_or(WalMarks {
            incarnation,
            postgres_major,
            flushed: Position::default(),
            is_writer: false,
            complete: Lsn(0),
            unreadable_from: None,
        });
        match &mut seen.postgres {
            PostgresSeen::Primary(primary) if is_steady => note_primary(&mut marks, cluster, primary),
            PostgresSeen::Standby(standby) => {
                note_standby(&mut marks, cluster, standby);
                if marks.damage().is_some() && standby.position == Some(marks.flushed) {
                    self.received = Some((incarnation, marks.flushed));
                }
                standby.may_have_had_more = match marks.damage() {
                    Some(_) => self.received != Some((incarnation, marks.flushed)),
                    None => standby.may_have_had_more && self.watched != Some(incarnation),
                };
            }
            _ => {}
        }
        self.marks = Some(marks).filter(|marks| marks.flushed != Position::default());
        seen.marks = self.marks.filter(|marks| !is_steady || marks.unreadable_from.is_some());
        seen.troubles.extend(self.trouble(cluster, now));
    }

    /// Asks for a rebuild. A writer needs one at once: its pages may be newer than any WAL that is left, and nothing in Postgres notices
    /// that. A standby's control file keeps it from opening in such a state.
    fn trouble(&mut self, cluster: &ClusterRecord, now: Tick) -> Option<Trouble> {
        let damage = self.marks.and_then(|marks| marks.damage());
        let can_repair = damage.is_some() && cluster.is_confirmed();
        self.damaged_since = can_repair.then(|| self.damaged_since.unwrap_or(now));
        let is_overdue = self.damaged_since.is_some_and(|since| now.since(since) >= REPAIR_TIME_MAX);
        let range = damage.filter(|_| is_overdue || self.marks.is_some_and(|marks| marks.is_writer))?;
        Some(Trouble::RecoveryStuck { why: format!("its WAL is damaged {range}") })
    }
}

fn raise(marks: &mut WalMarks, position: Position) {
    if position.timeline > marks.flushed.timeline {
        (marks.is_writer, marks.complete) = (false, Lsn(0));
    }
    marks.flushed = marks.flushed.max(position);
}

fn note_primary(marks: &mut WalMarks, cluster: &ClusterRecord, primary: &PrimarySeen) {
    raise(marks, Position { timeline: primary.timeline, lsn: primary.flushed });
    (marks.is_writer, marks.unreadable_from) = (true, None);
    // An asynchronous cluster has accepted the loss of its last commits. The choice of the next leader records it.
    let waits = |config: &&EpochConfig| !config.asynchronous && config.timeline == primary.timeline;
    let acknowledged = cluster.configs.first().filter(waits).and(primary.acknowledged());
    marks.complete = marks.complete.max(acknowledged.unwrap_or_default());
}

fn note_standby(marks: &mut WalMarks, cluster: &ClusterRecord, standby: &StandbySeen) {
    let Some(position) = standby.position else { return };
    raise(marks, position);
    if marks.is_writer {
        // Other members have got all their WAL of this timeline from here. So the next leader's start shows what this disk once had.
        let ancestry = cluster.configs.last().map(|config| cluster.ancestry(config.timeline)).unwrap_or_default();
        if let Some((timeline, lsn)) = ancestry.into_iter().find(|(timeline, _)| *timeline == marks.flushed.timeline) {
            raise(marks, Position { timeline, lsn });
        }
    } else if position.timeline == marks.flushed.timeline {
        marks.complete = marks.complete.max(if position.lsn.is_record_end() { position.lsn } else { standby.replayed });
    }
    marks.unreadable_from = match standby.replay {
        Some(Replay::Ended { .. }) => {
            (standby.replay_reaches(marks.flushed) == Some(false)).then_some(standby.replayed)
        }
        // A new stream has replaced the damaged record.
        _ => marks.unreadable_from.filter(|from| standby.replayed <= *from),
    };
}

/// Whether sessions must not hold up this standby's replay. Postgres connects to an upstream, and ends a promotion, only when it has
/// replayed the WAL on its own disk.
pub fn needs_replay(cluster: &ClusterRecord, seen: &MemberReport) -> bool {
    let Some(standby) = seen.as_standby().filter(|_| cluster.head().is_none()) else { return false };
    let counts =
        || cluster.config().zip(seen.incarnation()).is_some_and(|(it, own)| it.sync_set.members.contains(&own));
    !standby.receiver.is_some_and(|receiver| receiver.streaming)
        && !matches!(standby.replay, Some(Replay::Ended { .. }))
        && standby.position.is_none_or(|position| position.lsn > standby.replayed)
        && (!cluster.is_confirmed() || standby.upstream.is_none() || counts())
}

#[cfg(test)]
mod tests;
