//! Records a reversible deletion: the cluster's members stop, and their volumes are kept so that it can be undeleted.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::OperationId;
use crate::record::activity::Request;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::{ClusterRecord, Lifecycle};
use crate::record::state::leadership::EpochReason;
use crate::record::state::pending_requests::Deleted;
use crate::record::{OperationKind, OperationRecord, Record};
use std::time::Duration;

/// How long `pgstead cluster delete` keeps a cluster without `--keep`.
pub const KEEP_DEFAULT: &str = "24h";
/// The longest time for which a deleted cluster can be kept. Its volumes use storage for all of that time.
pub const KEEP_MAX: Duration = Duration::from_secs(90 * 24 * 3600);

impl ClusterRecord {
    pub fn deleted(&self) -> Option<&Deleted> {
        match &self.lifecycle {
            Lifecycle::Deleted(deleted) => Some(deleted),
            Lifecycle::Active | Lifecycle::Deleting { .. } => None,
        }
    }

    pub(crate) fn soft_delete(
        &mut self,
        operation: OperationId,
        deleted: Deleted,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        let name = &self.spec.name;
        self.check_free(Request::Delete).map_err(|busy| {
            conflict(format!("{busy}. `pgstead cluster delete {name} --purge` does not wait, but keeps no data"))
        })?;
        if deleted.keep().is_zero() || deleted.keep() > KEEP_MAX {
            return Err(conflict("a deleted cluster can be kept for 1 ms to 90 days; choose a time in that range"));
        }
        self.fail_pending_requests(&format!("cluster {name} is deleted"), outcome);
        let message = format!("cluster {} deleted; it is kept until {}", self.spec.name, deleted.until);
        self.lifecycle = Lifecycle::Deleted(Deleted { operation: Some(operation), ..deleted });
        outcome.start = Some((operation, OperationKind::DeleteCluster));
        outcome.event(EventKind::ClusterKept, message);
        Ok(())
    }

    /// Reactivates a deleted cluster with an election, which finds every acknowledged commit even if members were lost meanwhile.
    /// The higher epoch also lets a node tell this record from an older one in which the cluster is still deleted.
    pub(crate) fn undelete(&mut self, operation: OperationId, outcome: &mut Outcome) -> Result<(), Refusal> {
        let Lifecycle::Deleted(deleted) = self.lifecycle else {
            return Err(conflict(match self.lifecycle {
                Lifecycle::Deleting { .. } => "its volumes are being removed already; it cannot be undeleted",
                _ => "the cluster is not deleted",
            }));
        };
        self.lifecycle = Lifecycle::Active;
        match self.leadership.head() {
            Some(_) => self.epoch = self.epoch.next(),
            None => self.begin_epoch(self.epoch.next(), EpochReason::Undeleted, self.leadership.leader(), outcome)?,
        }
        // The undelete operation ends as soon as the cluster serves clients. Other problems, such as a member that was lost while the
        // cluster was deleted, are repaired as usual.
        self.creating = Some(operation);
        outcome.start = Some((operation, OperationKind::UndeleteCluster));
        outcome.end = deleted.operation.map(|stops| (stops, Some("the cluster was asked back".to_string())));
        outcome.event(EventKind::ClusterUndeleted, format!("cluster {} is given back", self.spec.name));
        Ok(())
    }
}

impl Record {
    /// True if some cluster is deleted but kept, or was recently undeleted.
    pub fn has_deleted_kept(&self) -> bool {
        let undeletes = |operation: &OperationRecord| operation.kind == OperationKind::UndeleteCluster;
        self.clusters.values().any(|cluster| cluster.deleted().is_some()) || self.operations.values().any(undeletes)
    }
}

#[cfg(test)]
mod tests;
