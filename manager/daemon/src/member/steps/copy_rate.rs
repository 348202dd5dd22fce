//! Limits the copy of a successor or an extra standby to a share of the disks and lines at both ends, if their nodes state their rates.

use super::execute::Executor;
use crate::network::calls::Call;
use crate::network::peers::PeerAddress;
use pgstead_types::report::MemberReport;
use pgstead_types::{Bytes, MemberId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Asks the node of this leader how fast a copy may be.
pub const ASK: Call<MemberId, Allowance> = Call::new("/internal/copy-rate", Duration::from_secs(1)).plus_round_trips(3);

/// A node usually sends or receives two copies at most, which then leave half of its rates to the running members.
const SHARES: u64 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Allowance {
    /// Whether enough standbys stream. Otherwise commits or the second copy of the data wait for the new member.
    has_time: bool,
    per_second: Option<Bytes>,
}

impl Allowance {
    /// `rates` are the node's `disk_rate` and `network_rate`.
    pub fn of(leader: Option<&MemberReport>, rates: [Option<Bytes>; 2]) -> Self {
        let has_time = leader.and_then(MemberReport::as_primary).is_some_and(|primary| {
            let needed = primary.sync_set.as_ref().map_or(0, |set| usize::from(set.needed));
            let standbys = primary.senders.iter().filter(|sender| sender.streaming && sender.replayed.is_some());
            standbys.count() >= needed.max(1)
        });
        Self { has_time, per_second: calc_share(rates) }
    }

    fn calc_rate_max(self, own_rates: [Option<Bytes>; 2]) -> Option<Bytes> {
        self.per_second.into_iter().chain(calc_share(own_rates)).min_by_key(|rate| rate.0).filter(|_| self.has_time)
    }
}

fn calc_share(rates: [Option<Bytes>; 2]) -> Option<Bytes> {
    rates.into_iter().flatten().map(|rate| rate.0 / SHARES).min().map(Bytes)
}

impl Executor<'_> {
    /// Bytes per second. Without an answer from the leader's node, the copy may be urgent and has no limit.
    pub(super) async fn observe_copy_rate_max(&self) -> Option<Bytes> {
        let is_additional = self.cluster.is_moved(self.member) || self.cluster.is_extra(self.member);
        let leader = self.cluster.leader().filter(|_| is_additional)?;
        let to = PeerAddress::from(self.context.consensus.record().nodes.get(&leader.node)?);
        let allowance = self.context.peers.ask(&to, ASK, &leader.id).await.ok()?;
        let config = &self.context.config;
        allowance.calc_rate_max([config.disk_rate, config.network_rate].map(|rate| rate.map(|rate| rate.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_disk_or_line_sets_the_rate_unless_the_cluster_waits_for_the_copy() {
        let leader = Allowance { has_time: true, per_second: calc_share([Some(Bytes(800)), Some(Bytes(400))]) };
        assert_eq!(leader.calc_rate_max([None, None]), Some(Bytes(100)));
        assert_eq!(leader.calc_rate_max([Some(Bytes(200)), None]), Some(Bytes(50)));
        assert_eq!(Allowance { per_second: None, ..leader }.calc_rate_max([None, None]), None);
        assert_eq!(Allowance::of(None, [Some(Bytes(800)), None]).calc_rate_max([Some(Bytes(200)), None]), None);
    }
}
