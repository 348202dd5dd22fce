//! Lets only one side take writes if a standby cluster follows the repository of a cluster in the same deployment. The repository's
//! copy of a seal can be stale, so the record decides.

use crate::ids::ClusterId;
use crate::record::command::ClusterChange;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::follower_change::HandoverStep;
use crate::record::{ClusterRecord, Lifecycle, Record, Source, StandbyStep};

impl ClusterRecord {
    pub fn is_sealed_for(&self, successor: ClusterId) -> bool {
        self.sealed_at().is_some() && self.demoted_to() == Some(successor.to_string().as_str())
    }
}

impl Record {
    fn undeleted_cluster(&self, id: ClusterId) -> Option<&ClusterRecord> {
        self.clusters.get(&id).filter(|cluster| cluster.lifecycle == Lifecycle::Active)
    }

    /// The cluster of this deployment whose repository `standby` follows, unless it is deleted.
    pub fn local_source_of(&self, standby: &ClusterRecord) -> Option<&ClusterRecord> {
        let Some(Source::Repository(source)) = standby.source() else { return None };
        self.undeleted_cluster(source.cluster)
    }

    pub(super) fn check_one_side_writes(&self, held: &ClusterRecord, change: &ClusterChange) -> Result<(), Refusal> {
        let writer = match change {
            ClusterChange::Standby { step: StandbyStep::EndFollowing(_) } => {
                self.local_source_of(held).filter(|source| !source.is_sealed_for(held.id))
            }
            ClusterChange::Handover { step: HandoverStep::TakeBack { .. } } => {
                let successor = held.demoted_to().and_then(|id| self.undeleted_cluster(id.parse().ok()?));
                successor.filter(|successor| successor.following.is_none())
            }
            _ => None,
        };
        match writer {
            Some(writer) => Err(conflict(format!("{} may take writes; delete that cluster first", writer.spec.name))),
            None => Ok(()),
        }
    }
}
