//! The members that are to be placed.

use pgstead_types::record::ClusterRecord;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, MemberId, NodeId};
use std::collections::BTreeSet;

/// Who is to be placed.
#[derive(Clone, Copy, Debug)]
pub enum Who<'a> {
    /// The members of a new cluster.
    New,
    /// Of a fork: the first one where its data is, others rather on these nodes, which have data that they can begin with.
    Fork { of: ClusterId, first: NodeId, major: u16, beside: &'a BTreeSet<NodeId> },
    /// Of a cluster that begins with a backup of that one.
    Restore { of: ClusterId, major: u16 },
    /// So many more members of one that runs.
    More { cluster: &'a ClusterRecord, count: usize },
    /// One that takes the place of a member: on that node, or on the best one.
    Instead { cluster: &'a ClusterRecord, member: MemberId, to: Option<NodeId> },
    /// A member as if it had no node yet. Only to be explained: nobody is placed by it.
    Again { cluster: &'a ClusterRecord, member: MemberId },
}

impl<'a> Who<'a> {
    pub(super) fn cluster(&self) -> Option<&'a ClusterRecord> {
        match self {
            Self::New | Self::Restore { .. } | Self::Fork { .. } => None,
            Self::More { cluster, .. } | Self::Instead { cluster, .. } | Self::Again { cluster, .. } => Some(cluster),
        }
    }
    /// Whose databases they are to have.
    pub(super) fn databases_of(&self) -> Option<ClusterId> {
        match self {
            Self::Fork { of, .. } | Self::Restore { of, .. } => Some(*of),
            _ => self.cluster().map(|cluster| cluster.id),
        }
    }
    pub(super) fn count(&self, spec: &ClusterSpec) -> usize {
        match self {
            Self::New | Self::Restore { .. } | Self::Fork { .. } => usize::from(spec.members),
            Self::More { count, .. } => *count,
            Self::Instead { .. } | Self::Again { .. } => 1,
        }
    }
    /// The one that is not counted where it is.
    pub(super) fn goes(&self) -> Option<MemberId> {
        match self {
            Self::New | Self::Restore { .. } | Self::Fork { .. } | Self::More { .. } => None,
            Self::Instead { member, .. } | Self::Again { member, .. } => Some(*member),
        }
    }
    /// The one node that the first can be on.
    pub(super) fn forced(&self) -> Option<NodeId> {
        match self {
            Self::Fork { first, .. } => Some(*first),
            Self::Instead { to, .. } => *to,
            Self::New | Self::Restore { .. } | Self::More { .. } | Self::Again { .. } => None,
        }
    }
}
