//! Invariant: a hook puts off only a planned stop. The controller takes each step of a failover or a repair in the very decision in which
//! it would take it without hooks.

use pgstead_core::{Memory, Observed, Policy, decide};
use pgstead_types::record::{ClusterChange, ClusterRecord};

/// Decides with and without the hooks, on copies of the controller's state. Returns whether a failover overtakes an announced stop.
pub fn check(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &Memory) -> Result<bool, String> {
    use ClusterChange::{
        AddToSyncSet, BeginEpoch, Choose, Confirm, FetchLog, NotePromotion, Rebuild, RemoveMember, SetSyncSet,
        SettleSyncSet,
    };
    let mut without = observed.clone();
    without.nodes.values_mut().for_each(|seen| seen.report.hooks = Default::default());
    let [wanted, taken] =
        [&without, observed].map(|observed| decide(cluster, observed, policy, &mut memory.clone()).change);
    let is_urgent = matches!(
        wanted,
        Some(
            BeginEpoch { .. }
                | FetchLog { .. }
                | Choose { .. }
                | NotePromotion { .. }
                | Confirm { .. }
                | Rebuild { .. }
                | AddToSyncSet { .. }
                | SetSyncSet { .. }
                | SettleSyncSet { .. }
                | RemoveMember { lost: true, .. }
        )
    );
    if is_urgent && taken != wanted {
        return Err(format!("because of a hook, the controller decided {taken:?} instead of {wanted:?}"));
    }
    let is_planned = cluster.switchover.as_ref().is_some_and(|switchover| switchover.draining);
    Ok(matches!(taken, Some(BeginEpoch { .. })) && !is_planned && !cluster.planned.stops.is_empty())
}
