//! Simulates the operator's part in a rollback to a snapshot. From the exchange until it is undone, the old cluster must acknowledge no
//! commit.

use crate::world::{CLUSTER, World};
use pgstead_types::record::{ClusterRecord, Lifecycle, Record};

/// The cluster that has replaced the simulated one, in a rollback or an upgrade.
pub fn successor(record: &Record) -> Option<&ClusterRecord> {
    let successor = record.clusters.get(&record.clusters.get(&CLUSTER)?.aside?.to)?;
    (successor.lifecycle == Lifecycle::Active && successor.takes_place.is_none()).then_some(successor)
}

/// The cluster that a rollback has made to replace the simulated one.
fn replacement(record: &Record) -> Option<&ClusterRecord> {
    let pending = record.pending_rollback_of(CLUSTER).map(|(taker, _)| taker);
    pending.or_else(|| successor(record)).filter(|replacement| replacement.conversion.is_none())
}

impl World {
    pub fn roll_back(&mut self) {
        if self.ask_controller(|requests, cluster| requests.begin_rollback(cluster)).is_ok() {
            self.rolled_back = true;
            self.say("> the cluster is to go back to a snapshot");
        }
    }

    /// Requests the deletion of the replacement cluster. Returns false if its deletion is already recorded, or it does not exist.
    pub fn undo_rollback(&mut self) -> bool {
        if replacement(&self.record).is_none() {
            return false;
        }
        self.say("> what takes the cluster's place is deleted");
        // Without a controller, the operator asks again later.
        let _ =
            self.ask_controller(|requests, _| Ok(requests.delete(replacement(requests.record).ok_or("it is gone")?)));
        true
    }
}
