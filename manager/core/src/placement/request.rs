//! The kinds of placement request: a new cluster, a fork, a restore, more members, or a replacement.

use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, MemberId, NodeId, Processor};
use std::collections::BTreeSet;

/// The members for which placement must find nodes.
#[derive(Clone, Copy, Debug)]
pub enum PlacementRequest<'a> {
    /// The members of a new cluster.
    New,
    /// The members of a fork. The first stays with its data. The others prefer the nodes in `beside`, which have a seed for them.
    /// A fork for a rollback or an upgrade is a repair, and may overcommit a node.
    Fork { of: ClusterId, first: NodeId, major: u16, beside: &'a BTreeSet<NodeId>, is_repair: bool },
    /// The members of a cluster that is restored from a backup of cluster `of`.
    Restore { of: ClusterId, major: u16, processor: &'a Processor },
    /// `count` more members for a running cluster.
    More { cluster: &'a ClusterRecord, count: usize },
    /// A reader or a warm standby.
    Extra { cluster: &'a ClusterRecord },
    /// A replacement for `member`, on node `to` or otherwise on the best node.
    Replacement { cluster: &'a ClusterRecord, member: MemberId, to: Option<NodeId> },
    /// A successor for `member` while its node may still return. It is placed like a replacement, but always needs room.
    EarlyCopy { cluster: &'a ClusterRecord, member: MemberId },
    /// An existing member, as if it had no node yet. This only serves to explain its placement.
    Existing { cluster: &'a ClusterRecord, member: MemberId },
}

impl<'a> PlacementRequest<'a> {
    pub(super) fn cluster(&self) -> Option<&'a ClusterRecord> {
        match self {
            Self::New | Self::Restore { .. } | Self::Fork { .. } => None,
            Self::More { cluster, .. }
            | Self::Extra { cluster }
            | Self::Replacement { cluster, .. }
            | Self::EarlyCopy { cluster, .. }
            | Self::Existing { cluster, .. } => Some(cluster),
        }
    }
    /// The cluster whose databases the new members will have, and whose software they therefore need.
    pub(super) fn databases_of(&self) -> Option<ClusterId> {
        match self {
            Self::Fork { of, .. } | Self::Restore { of, .. } => Some(*of),
            _ => self.cluster().map(|cluster| cluster.id),
        }
    }
    /// The processor that wrote the data of the new members. `None` for a new cluster.
    pub(super) fn processor(&self, record: &'a Record) -> Option<&'a Processor> {
        match self {
            Self::Restore { processor, .. } => Some(processor),
            Self::Fork { first, .. } => Some(&record.nodes.get(first)?.processor),
            _ => record.processor_of(self.cluster()?.members.values()),
        }
    }
    pub(super) fn count(&self, spec: &ClusterSpec) -> usize {
        match self {
            Self::New | Self::Restore { .. } | Self::Fork { .. } => usize::from(spec.members),
            Self::More { count, .. } => *count,
            Self::Extra { .. } | Self::Replacement { .. } | Self::EarlyCopy { .. } | Self::Existing { .. } => 1,
        }
    }
    /// The existing member that is being placed again, and so does not count on its current node.
    pub(super) fn replaced(&self) -> Option<MemberId> {
        match self {
            Self::New | Self::Restore { .. } | Self::Fork { .. } | Self::More { .. } | Self::Extra { .. } => None,
            Self::Replacement { member, .. } | Self::EarlyCopy { member, .. } | Self::Existing { member, .. } => {
                Some(*member)
            }
        }
    }
    pub(super) fn is_for_extra(&self) -> bool {
        let is_moved = self.cluster().zip(self.replaced()).is_some_and(|(cluster, member)| cluster.is_extra(member));
        is_moved || matches!(self, Self::Extra { .. })
    }
    /// The node on which the first member must be placed, if the request fixes one.
    pub(super) fn forced(&self) -> Option<NodeId> {
        match self {
            Self::Fork { first, .. } => Some(*first),
            Self::Replacement { to, .. } => *to,
            Self::New
            | Self::Restore { .. }
            | Self::More { .. }
            | Self::Extra { .. }
            | Self::EarlyCopy { .. }
            | Self::Existing { .. } => None,
        }
    }
}

/// The spec by which extra standbys are placed. They stay within the cluster's regions, and count for no rule about its spread.
pub(super) fn spec_for_extras(spec: &ClusterSpec) -> ClusterSpec {
    ClusterSpec {
        regions: spec.regions_for_copies(),
        members_in: Default::default(),
        survive: Default::default(),
        zones_min: None,
        ..spec.clone()
    }
}
