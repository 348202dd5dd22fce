//! The reasons for which a task beside the controller's loop looks at a cluster. The record's index has the clusters for each, so such a
//! task reads no other cluster when the record changes.

use super::state::cluster::ClusterRecord;
use crate::trust::cluster::TrustStage;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Chore {
    /// The cluster is being restored, or is a restore drill.
    Restore,
    /// The spec asks for restore drills.
    Drills,
    HomeRegions,
    /// A minor upgrade runs, or the cluster is the fork for its rehearsal.
    MinorUpgrade,
    /// The cluster has a pause of its own.
    Pause,
    /// A table recovery has ended, and its login must be dropped.
    RecoveryLogin,
    /// The spec allows automatic rebalancing.
    Rebalance,
    /// The cluster has not reached the last stage of certificates.
    TrustStage,
}

impl Chore {
    pub(super) fn all_of(cluster: &ClusterRecord) -> impl Iterator<Item = Self> {
        let minor = &cluster.planned.minor;
        let all = [
            (Self::Restore, cluster.restoring().is_some() || cluster.is_drill()),
            (Self::Drills, cluster.spec.drills.0.is_some()),
            (Self::HomeRegions, cluster.has_placement_work()),
            (Self::MinorUpgrade, minor.running().is_some() || minor.rehearses.is_some()),
            (Self::Pause, cluster.planned.pause.is_some()),
            (Self::RecoveryLogin, cluster.recovery_to_clean_up().is_some() && cluster.check_active().is_ok()),
            (Self::Rebalance, cluster.spec.allows_rebalancing()),
            (Self::TrustStage, cluster.secrets.trust.stage != TrustStage::NodeKeys),
        ];
        all.into_iter().filter_map(|(chore, has_it)| has_it.then_some(chore))
    }
}
