//! Chooses the ended operations that leave the record when a new operation starts.

use crate::ids::{ClusterId, OperationId};
use crate::record::{FLEET, OPERATIONS_MAX, OperationState, Record};

/// In a full list, a cluster with this many ended operations gives up its own oldest, and not another cluster's.
const OWN_MAX: usize = 20;
/// The list holds one more ended operation for this many clusters.
const CLUSTERS_PER_OPERATION: usize = 4;

impl Record {
    pub(super) fn make_room_for_operation(&mut self, cluster: ClusterId) {
        if self.operations.len() < OPERATIONS_MAX {
            return;
        }
        // Ids are v7 UUIDs, which sort by time, so the first ended operation is the oldest.
        let ended = || self.operations.values().filter(|held| held.state != OperationState::Running);
        let gone: Vec<OperationId> = if self.has_format(FLEET) {
            // Running operations take no room. A burst of them would otherwise push out each result before its client has read it.
            let kept = OPERATIONS_MAX + self.clusters.len() / CLUSTERS_PER_OPERATION;
            let (all, own) = ended()
                .fold((0_usize, 0_usize), |(all, own), held| (all + 1, own + usize::from(held.cluster == cluster)));
            let surplus = (all + 1).saturating_sub(kept);
            let is_greedy = own >= surplus + OWN_MAX - 1;
            ended().filter(|held| !is_greedy || held.cluster == cluster).take(surplus).map(|held| held.id).collect()
        } else {
            ended().take(1).map(|held| held.id).collect()
        };
        for id in gone {
            self.operations.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{FLEET, MOVING, OperationKind};
    use crate::time::WallTime;

    /// Cluster 1 ends one operation, and then cluster 2 starts a thousand.
    fn after_burst(form: u32, state: &OperationState) -> (bool, usize) {
        let mut record = Record { form, ..Record::default() };
        for number in 1..=1001 {
            let (id, cluster) = (OperationId::from_u128(number), ClusterId::from_u128(number.min(2)));
            record.start_operation(WallTime(0), id, OperationKind::RestartCluster, cluster, "app");
            record.operations.get_mut(&id).unwrap().state = if number == 1 { ENDED } else { state.clone() };
        }
        (record.operations.contains_key(&OperationId::from_u128(1)), record.operations.len())
    }

    const ENDED: OperationState = OperationState::Succeeded { at: WallTime(1) };

    #[test]
    fn a_busy_cluster_pushes_out_only_its_own_operations() {
        assert_eq!(after_burst(FLEET, &ENDED), (true, OPERATIONS_MAX));
        assert_eq!(after_burst(FLEET, &OperationState::Running), (true, 1001));
    }

    #[test]
    fn the_older_format_drops_the_oldest_as_older_builds_do() {
        assert_eq!(after_burst(MOVING, &ENDED), (false, OPERATIONS_MAX));
    }
}
