//! Times the parts of a member's work that depend on how old a change of leader is. A restarted daemon forgets these timers, and then
//! puts nothing off.

use pgstead_agent::Action;
use pgstead_agent::hand_over::{is_dispensable, may_start_later};
use pgstead_types::record::{ClusterRecord, Leadership};
use pgstead_types::report::MemberReport;
use pgstead_types::{Epoch, MemberId, Tick};
use std::time::Duration;

/// A change of leader that goes as planned takes less than this.
const USUAL_TIME: Duration = Duration::from_secs(1);
/// The waiting clients log in at a new leader within this time after its confirmation.
pub const LOGINS_TIME: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct LeaderChangePace {
    /// The current epoch, and when this daemon first saw it.
    epoch: Option<(Epoch, Tick)>,
    /// When this daemon first saw the current epoch confirmed.
    confirmed: Option<Tick>,
    /// Whether it saw the previous epoch confirmed, so that there may be clients.
    had_leader: bool,
    /// The epoch in which this member stopped as a leader that its standbys did not need.
    dispensable_in: Option<Epoch>,
    /// When this daemon first saw the switchover that is under way.
    switchover_since: Option<Tick>,
}

impl LeaderChangePace {
    pub fn note_epoch(&mut self, cluster: &ClusterRecord, now: Tick) {
        self.note(cluster.epoch, cluster.is_confirmed().then_some(now), now);
        self.note_switchover(cluster.switchover.is_some(), now);
    }

    fn note_switchover(&mut self, is_under_way: bool, now: Tick) {
        self.switchover_since = self.switchover_since.or(Some(now)).filter(|_| is_under_way);
    }

    /// Whether a switchover is likely to park the clients in a moment. A check that began now would run into their pause.
    pub fn parks_soon(&self, now: Tick) -> bool {
        self.switchover_since.is_some_and(|since| now.since(since) < USUAL_TIME)
    }

    fn note(&mut self, epoch: Epoch, confirmed: Option<Tick>, now: Tick) {
        if self.epoch.is_none_or(|(known, _)| known != epoch) {
            self.epoch = Some((epoch, now));
            self.had_leader = self.confirmed.take().is_some();
        }
        self.confirmed = self.confirmed.or(confirmed);
    }

    /// Whether clients wait for a new leader or for their logins there. Checks and upkeep would compete with them for the processor.
    pub fn clients_wait(&self, now: Tick) -> bool {
        self.had_leader && self.is_recent(now) && self.confirmed.is_none_or(|at| now.since(at) < LOGINS_TIME)
    }

    /// Whether clients may still be waiting for the current epoch's leader, or logging in there.
    pub fn is_recent(&self, now: Tick) -> bool {
        self.epoch.is_some_and(|(_, since)| now.since(since) < USUAL_TIME)
    }

    /// Whether this member was just promoted. Clients then wait until its probe sees the standbys' acknowledgements.
    pub fn awaits_standbys(&self, cluster: &ClusterRecord, member: MemberId, now: Tick) -> bool {
        cluster.leadership == Leadership::Promoted { leader: member } && self.is_recent(now)
    }

    /// Whether `action` must wait. The old leader of a switchover starts when the clients are back, unless it is needed or that takes long.
    pub fn puts_off(&mut self, cluster: &ClusterRecord, seen: &MemberReport, action: &Action, now: Tick) -> bool {
        match (action, seen.as_primary()) {
            (Action::StopCleanly { .. }, Some(primary)) => {
                self.dispensable_in = is_dispensable(cluster, primary).then_some(cluster.epoch);
                false
            }
            (Action::StartStandby { .. }, _) => {
                let logs_in = cluster.is_confirmed()
                    && cluster.leadership.leader() != Some(seen.member)
                    && self.clients_wait(now);
                self.dispensable_in.is_some_and(|epoch| epoch.next() == cluster.epoch)
                    && self.is_recent(now)
                    && (logs_in || may_start_later(cluster, seen.member))
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_wait_for_the_clients_of_a_new_leader_but_not_for_a_creation_or_a_slow_election() {
        let (mut pace, at) = (LeaderChangePace::default(), |ms| Tick::default() + Duration::from_millis(ms));
        pace.note(Epoch(1), None, at(0));
        assert!(!pace.clients_wait(at(0)));
        pace.note(Epoch(1), Some(at(100)), at(100));
        pace.note(Epoch(2), None, at(5000));
        assert!(pace.clients_wait(at(5900)) && !pace.clients_wait(at(6000)));
        for ms in [5100, 5200] {
            pace.note(Epoch(2), Some(at(ms)), at(ms));
        }
        assert!(pace.clients_wait(at(5299)) && !pace.clients_wait(at(5300)));
    }

    #[test]
    fn checks_wait_for_each_switchover_but_not_for_a_slow_one() {
        let (mut pace, at) = (LeaderChangePace::default(), |ms| Tick::default() + Duration::from_millis(ms));
        let looks = [(0, false), (100, true), (1099, true), (1100, true), (1200, false), (1300, true), (1400, false)];
        let waits = looks.map(|(ms, is_under_way)| {
            pace.note_switchover(is_under_way, at(ms));
            pace.parks_soon(at(ms))
        });
        assert_eq!(waits, [false, true, true, false, false, true, false]);
    }
}
