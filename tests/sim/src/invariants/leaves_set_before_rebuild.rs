//! Invariant: the sync set of a confirmed epoch names only current incarnations. A member leaves the set before it is rebuilt.

use crate::world::World;
use pgstead_types::Incarnation;
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle, MemberStage};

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

/// A rebuild may delete a volume only outside every recorded sync set. The rows rarely show a breach, because the other standbys must
/// stream at that time, and so have them all a moment later.
pub fn check_released(world: &World, before: &ClusterRecord) -> Result<(), String> {
    let Some(cluster) = world.record.clusters.get(&before.id) else { return Ok(()) };
    for counted in cluster.configs.iter().flat_map(|config| &config.sync_set.members) {
        let released = |cluster: &ClusterRecord| match cluster.member_operation(counted.member)?.stage {
            MemberStage::Held { released, .. } => released,
            MemberStage::Waiting | MemberStage::Begun => None,
        };
        if released(cluster).is_some() && released(cluster) != released(before) {
            return Err(format!("{counted} is in a sync set, and a rebuild may delete its volume"));
        }
    }
    Ok(())
}
