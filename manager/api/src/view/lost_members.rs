//! Whether the members of an unreachable node can be replaced, from the answers of placement in the controller's observations.

use super::World;
use pgstead_types::NodeId;
use pgstead_types::record::{ClusterRecord, Lifecycle, MemberRecord};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Prospect {
    Replaceable,
    /// Placement has not been asked yet.
    Unknown,
    /// Placement excludes every other node.
    NoHost,
    /// The cluster has no other member to copy from.
    OnlyCopy,
}

/// The members on the node, except those of deleted clusters.
pub(super) fn prospects<'a>(world: &World<'a>, node: NodeId) -> Vec<(&'a ClusterRecord, &'a MemberRecord, Prospect)> {
    let judged = |(cluster, member): (&'a ClusterRecord, &'a MemberRecord)| {
        let prospect = match world.observed.and_then(|observed| observed.replaceable.get(&member.id)) {
            _ if cluster.members.len() == 1 => Prospect::OnlyCopy,
            Some(true) => Prospect::Replaceable,
            Some(false) => Prospect::NoHost,
            None => Prospect::Unknown,
        };
        (cluster, member, prospect)
    };
    world.record.clusters_on(node).filter(|(cluster, _)| cluster.lifecycle == Lifecycle::Active).map(judged).collect()
}

impl Prospect {
    pub(super) fn is_stranded(self) -> bool {
        matches!(self, Self::NoHost | Self::OnlyCopy)
    }
}
