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

#[derive(Default)]
pub struct LeaderChangePace {
    /// The current epoch, and when this daemon first saw it.
    epoch: Option<(Epoch, Tick)>,
    /// The epoch in which this member stopped as a leader that its standbys did not need.
    dispensable_in: Option<Epoch>,
}

impl LeaderChangePace {
    pub fn note_epoch(&mut self, cluster: &ClusterRecord, now: Tick) {
        if self.epoch.is_none_or(|(epoch, _)| epoch != cluster.epoch) {
            self.epoch = Some((cluster.epoch, now));
        }
    }

    /// Whether clients may still be waiting for the current epoch's leader, or logging in there.
    pub fn is_recent(&self, now: Tick) -> bool {
        self.epoch.is_some_and(|(_, since)| now.since(since) < USUAL_TIME)
    }

    /// Whether this member was just promoted. Clients then wait until its probe sees the standbys' acknowledgements.
    pub fn awaits_standbys(&self, cluster: &ClusterRecord, member: MemberId, now: Tick) -> bool {
        cluster.leadership == Leadership::Promoted { leader: member } && self.is_recent(now)
    }

    /// Whether `action` must wait. The old leader of a switchover starts when the new one is open, unless it is needed or that takes long.
    pub fn puts_off(&mut self, cluster: &ClusterRecord, seen: &MemberReport, action: &Action, now: Tick) -> bool {
        match (action, seen.as_primary()) {
            (Action::StopCleanly { .. }, Some(primary)) => {
                self.dispensable_in = is_dispensable(cluster, primary).then_some(cluster.epoch);
                false
            }
            (Action::StartStandby { .. }, _) => {
                self.dispensable_in.is_some_and(|epoch| epoch.next() == cluster.epoch)
                    && self.is_recent(now)
                    && may_start_later(cluster, seen.member)
            }
            _ => false,
        }
    }
}
