//! Detects a standby that has WAL on disk and does not replay it. If the standby's `max_connections` or a similar setting is lower than its
//! leader's, Postgres has stopped replaying for good, and the standby is restarted. Any other cause gets a finding.

use crate::member::periodic::{Periodic, Turn};
use pgstead_types::{Finding, FindingCode, Lsn, Tick};
use std::time::Duration;

/// After a standby has replayed none of its pending WAL for this long, Postgres is asked for the cause. A query on the standby may hold up
/// replay for longer, and the check then finds nothing.
const STANDS: Duration = Duration::from_secs(1);

/// Replay is reported as stalled after this long. It is twice the default `max_standby_streaming_delay`, for which a query may hold up
/// replay.
const STALLED: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct ReplayWatch {
    /// `pg_wal_replay_pause()` has stopped replay at the position in `at`.
    paused: bool,
    /// The standby's replay position, and the time since which it has not moved.
    at: Option<(Lsn, Tick)>,
    /// Asks whether Postgres needs a restart, and whether replay is paused.
    question: Periodic<(bool, bool)>,
}

impl ReplayWatch {
    /// Whether the standby has stopped replaying in a way that only a restart of Postgres repairs.
    pub fn needs_restart(&mut self, turn: &Turn) -> bool {
        let standby = turn.seen.as_standby().filter(|_| turn.cluster.has_stable_roles());
        let behind = standby.filter(|standby| standby.position.is_some_and(|has| has.lsn > standby.replayed));
        let (replayed, now) = (behind.map(|standby| standby.replayed), Tick::now());
        let Some((_, since)) = self.at.filter(|(at, _)| Some(*at) == replayed) else {
            *self = Self { at: replayed.map(|replayed| (replayed, now)), ..Self::default() };
            return false;
        };
        let needs_restart;
        (needs_restart, self.paused) = self.question.take().unwrap_or((false, self.paused));
        if !needs_restart && turn.may_start && now.since(since) >= STANDS && self.question.is_due(STANDS / 2) {
            let instance = turn.instance.clone();
            self.question.start(None, async move {
                let is_below = instance.is_below_primary_settings().await.unwrap_or(false);
                (is_below, !is_below && instance.is_replay_paused().await.unwrap_or(false))
            });
        }
        needs_restart
    }

    /// Reports stalled replay only for a standby that streams. Without an upstream, the last WAL record on disk may stay incomplete.
    pub fn finding(&self, &Turn { cluster, seen, .. }: &Turn) -> Option<Finding> {
        let standby =
            seen.as_standby().filter(|standby| standby.receiver.is_some_and(|receiver| receiver.streaming))?;
        let why = self.why_stalled(standby.replayed, Tick::now())?;
        let text = format!(
            "{} receives WAL but does not replay it, so its clients read old data: {why}",
            cluster.members.get(&seen.member)?.name
        );
        Some(Finding::warning(FindingCode::ReplayStalled, text).on_cluster(cluster.id).on_member(seen.member))
    }

    fn why_stalled(&self, replayed: Lsn, now: Tick) -> Option<&'static str> {
        let (_, since) = self.at.filter(|(at, _)| *at == replayed)?;
        if self.paused {
            return Some("replay is paused; run `SELECT pg_wal_replay_resume()` there as the superuser");
        }
        (now.since(since) >= STALLED).then_some("look for a long query there, and at max_standby_streaming_delay")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replay_that_stands_for_a_minute_is_stalled_until_it_moves() {
        let since = Tick::from_millis(0);
        let watch = ReplayWatch { at: Some((Lsn(7), since)), ..ReplayWatch::default() };
        assert_eq!(watch.why_stalled(Lsn(7), since + STALLED / 2), None);
        assert!(watch.why_stalled(Lsn(7), since + STALLED).is_some());
        assert_eq!(watch.why_stalled(Lsn(8), since + STALLED), None);
    }
}
