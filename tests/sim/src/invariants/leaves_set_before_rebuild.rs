//! Invariant: the sync set of a confirmed epoch names only current incarnations. A member leaves the set before it is rebuilt.

use crate::world::World;
use pgstead_types::Incarnation;
use pgstead_types::record::{Leadership, Lifecycle};

pub fn check(world: &World) -> Result<(), String> {
    // Deleted clusters are not checked, because their sync sets no longer matter.
    for cluster in world.record.clusters.values().filter(|cluster| cluster.lifecycle == Lifecycle::Active) {
        let (Leadership::Confirmed { .. }, Some(config)) = (&cluster.leadership, cluster.config()) else { continue };
        let is_forgotten = |incarnation: &&Incarnation| {
            cluster.members.get(&incarnation.member).is_none_or(|member| member.incarnation > incarnation.number)
        };
        let forgotten = config.sync_set.members.iter().find(is_forgotten);
        if let Some(incarnation) = forgotten {
            return Err(format!("{incarnation} counts in epoch {} and is made anew", config.epoch));
        }
    }
    Ok(())
}
