//! The sums of each node's members, which the record's index keeps up to date. Placement reads them instead of all clusters.

use super::state::cluster::ClusterRecord;
use super::state::member::MemberRecord;
use crate::ids::NodeId;
use crate::resources::Reservation;
use crate::shared_map::SharedMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeLoad {
    /// The leaders count too.
    pub members: usize,
    pub leaders: usize,
    pub reserved: Reservation,
}

impl NodeLoad {
    fn of(cluster: &ClusterRecord, member: &MemberRecord) -> Self {
        let leaders = usize::from(cluster.leadership.leader() == Some(member.id));
        Self { members: 1, leaders, reserved: cluster.reservation_of(member.id) }
    }

    fn with(self, cluster: &ClusterRecord, member: &MemberRecord) -> Self {
        let one = Self::of(cluster, member);
        Self {
            members: self.members + 1,
            leaders: self.leaders + one.leaders,
            reserved: self.reserved.plus(one.reserved),
        }
    }

    pub fn without(self, cluster: &ClusterRecord, member: &MemberRecord) -> Self {
        let one = Self::of(cluster, member);
        Self {
            members: self.members.saturating_sub(1),
            leaders: self.leaders.saturating_sub(one.leaders),
            reserved: self.reserved.minus(one.reserved),
        }
    }
}

/// Accounts for the change of one cluster.
pub(super) fn update(
    loads: &mut SharedMap<NodeId, NodeLoad>,
    before: Option<&ClusterRecord>,
    after: Option<&ClusterRecord>,
) {
    let mut count = |cluster: Option<&ClusterRecord>, step: fn(NodeLoad, &ClusterRecord, &MemberRecord) -> NodeLoad| {
        let Some(cluster) = cluster else { return };
        for member in cluster.members.values() {
            let load = step(loads.get(&member.node).copied().unwrap_or_default(), cluster, member);
            if load.members == 0 {
                loads.remove(&member.node);
            } else {
                loads.insert(member.node, load);
            }
        }
    };
    count(after, NodeLoad::with);
    count(before, NodeLoad::without);
}
