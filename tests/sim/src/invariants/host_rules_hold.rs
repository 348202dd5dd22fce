//! Invariants: only a forced failover makes a member leader that never leads, and no sync set takes in a member that never acknowledges.
//! A member that led or counted before its rule goes on until it has handed over, which `cluster_heals` awaits.

use crate::world::World;
use pgstead_types::MemberId;
use pgstead_types::record::ClusterRecord;
use std::collections::BTreeSet;

/// Compares the cluster with `before`, its state in the last record that was checked.
pub fn check(world: &World, before: &ClusterRecord) -> Result<(), String> {
    let Some(cluster) = world.cluster().filter(|cluster| !cluster.spec.hosts.is_empty()) else { return Ok(()) };
    // A promotion records the head and its standbys as the last configuration, because they have the WAL. Its election is checked.
    if before.following.is_some() {
        return Ok(());
    }
    let leaders = |of: &ClusterRecord| BTreeSet::from_iter(of.configs.iter().map(|config| config.leader.member));
    let is_forced = cluster.forced.last().is_some_and(|forced| forced.epoch == cluster.epoch);
    let never_leads = |member: &&MemberId| before.never_leads(**member) && cluster.never_leads(**member);
    if let Some(new) = leaders(cluster).difference(&leaders(before)).find(never_leads).filter(|_| !is_forced) {
        return Err(format!("{new} never leads, and was chosen in epoch {}", cluster.epoch));
    }
    let never_counts = |member: &&MemberId| before.never_acknowledges(**member) && cluster.never_acknowledges(**member);
    match counted(cluster).difference(&counted(before)).find(never_counts) {
        Some(new) => Err(format!("{new} never acknowledges, and has entered the sync set")),
        None => Ok(()),
    }
}

fn counted(cluster: &ClusterRecord) -> BTreeSet<MemberId> {
    let targets = cluster.configs.iter().flat_map(|config| &config.target).map(|change| &change.set);
    let sets = cluster.configs.iter().map(|config| &config.sync_set).chain(targets);
    sets.flat_map(|set| &set.members).map(|one| one.member).collect()
}
