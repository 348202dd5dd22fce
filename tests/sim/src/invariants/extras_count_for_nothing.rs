//! Invariant: no commit and no election depends on a reader or a warm standby, and a warm standby serves no reads.

use crate::machine::SyncNames;
use crate::world::World;
use pgstead_types::record::Duty;

pub fn check(world: &World) -> Result<(), String> {
    let Some(cluster) = world.cluster().filter(|cluster| !cluster.extras.duties.is_empty()) else { return Ok(()) };
    let primary = world.leader().filter(|_| cluster.is_confirmed()).and_then(|n| world.machines[n].run.as_ref());
    let loaded = primary.and_then(|run| if let SyncNames::Set(set) = &run.sync { Some(set) } else { None });
    let sets = cluster.configs.iter().map(|config| &config.sync_set).chain(loaded);
    let mut needed = sets.flat_map(|set| &set.members).chain(cluster.configs.iter().map(|config| &config.leader));
    if let Some(extra) = needed.find(|one| cluster.is_extra(one.member)) {
        return Err(format!("{extra} is an extra standby, and leads or counts in a sync set"));
    }
    match cluster.members_with(Duty::Warm).find(|warm| cluster.readable_standbys().contains(&warm.id)) {
        Some(warm) => Err(format!("{} is a warm standby, and serves reads", warm.name)),
        None => Ok(()),
    }
}
