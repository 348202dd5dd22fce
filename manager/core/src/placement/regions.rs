//! Refuses `leader_regions` and `members_in` that the deployment's nodes cannot satisfy, such as a misspelled region.

use pgstead_types::record::{ClusterRecord, NodeRecord, Record};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::text::counted;
use std::collections::BTreeSet;

/// Checks the spec of a new cluster, or the keys that `spec` changes in `cluster`. The error is meant for the operator.
pub fn check_regions(record: &Record, cluster: Option<&ClusterRecord>, spec: &ClusterSpec) -> Result<(), String> {
    let held = cluster.map(|cluster| &cluster.spec);
    let homes =
        spec.leader_regions.iter().filter(|region| held.is_none_or(|held| !held.leader_regions.contains(region)));
    let counts = spec.members_in.iter().filter(|_| held.is_none_or(|held| held.members_in != spec.members_in));
    let known: BTreeSet<&str> = record.nodes.values().map(|node| node.region.as_str()).collect();
    let mut named = homes.chain(counts.clone().map(|(region, _)| region));
    if let Some(unknown) = named.find(|region| !known.contains(region.as_str())) {
        return Err(format!("no node is in region {unknown}; expected one of {}", Vec::from_iter(known).join(", ")));
    }
    let has_member = |node: &NodeRecord| cluster.is_some_and(|cluster| cluster.member_on(node.id).is_some());
    for (region, count) in counts {
        let nodes = || record.nodes.values().filter(|node| node.region == *region);
        let usable = nodes().filter(|node| node.service.is_open() || has_member(node)).count();
        if usable < usize::from(*count) {
            return Err(format!(
                "members_in asks for {} in {region}, but only {} members; add nodes, uncordon some, or ask for fewer members",
                counted(count, "member", "members"),
                counted(usable, "node there accepts", "nodes there accept")
            ));
        }
        // A cluster's only member leads, and a leader cannot move.
        if cluster.is_some() && spec.members == 1 && !nodes().any(has_member) {
            return Err(format!(
                "a cluster of one member cannot move to {region}; first add a member there with --members-in, and then ask \
                 for {region}=1"
            ));
        }
    }
    Ok(())
}
