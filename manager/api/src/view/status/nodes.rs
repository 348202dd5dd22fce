//! The status of each host, and the lines between regions.

use super::answer::StatusNodeView;
use super::words::count;
use crate::network::MeasuredLines;
use crate::view::spare_hosts::has_spare_host;
use crate::view::{NetworkView, PoolView, RegionLineView, World};
use pgstead_types::record::{Lifecycle, NodeRecord, NodeService};
use pgstead_types::storage::StorageSeen;
use pgstead_types::{ClusterId, NodeId, WallTime};
use std::collections::{BTreeMap, BTreeSet};

/// A node as all callers see it, and the clusters that have a member on it.
pub(super) struct Surveyed {
    /// Without the fields that depend on the caller's scope.
    pub view: StatusNodeView,
    /// The cluster, and whether the member leads it.
    members: Vec<(ClusterId, bool)>,
}

/// Sorted by region, zone and name.
pub(super) fn survey(world: &World<'_>) -> Vec<Surveyed> {
    let mut members: BTreeMap<NodeId, Vec<(ClusterId, bool)>> = BTreeMap::new();
    for cluster in world.record.clusters.values() {
        for member in cluster.members.values() {
            members.entry(member.node).or_default().push((cluster.id, cluster.leadership.leader() == Some(member.id)));
        }
    }
    let mut nodes: Vec<&NodeRecord> = world.record.nodes.values().collect();
    nodes.sort_by_key(|node| (&node.region, &node.zone, &node.name));
    let surveyed =
        |node: &NodeRecord| Surveyed { view: view(world, node), members: members.remove(&node.id).unwrap_or_default() };
    nodes.into_iter().map(surveyed).collect()
}

impl Surveyed {
    pub(super) fn for_scope(&self, sees: &impl Fn(ClusterId) -> bool) -> StatusNodeView {
        let seen = || self.members.iter().filter(|(cluster, _)| sees(*cluster));
        StatusNodeView {
            members: count(seen()),
            leaders: count(seen().filter(|(_, leads)| *leads)),
            ..self.view.clone()
        }
    }
}

fn view(world: &World<'_>, node: &NodeRecord) -> StatusNodeView {
    let storage = world.observed.and_then(|observed| observed.storage.get(&node.id));
    let pools: Vec<PoolView> = storage.into_iter().flat_map(StorageSeen::pools).map(PoolView::new).collect();
    StatusNodeView {
        id: node.id,
        name: node.name.clone(),
        host: node.host.clone(),
        port: node.port,
        region: node.region.clone(),
        zone: node.zone.clone(),
        service: node.service.into(),
        votes: world.raft.voters.contains(&node.id),
        controller: world.controller == Some(node.id),
        reachable: world.is_reachable(node.id),
        unreachable_since: unreachable_since(world, node.id).map(|since| since.to_string()),
        members_replaced_at: members_replaced_at(world, node).map(|at| at.to_string()),
        used_percent: pools.iter().filter_map(used_percent).max(),
        pools,
        members: 0,
        leaders: 0,
        if_lost: None,
    }
}

/// As `df` counts: space that is reserved for root is neither used nor free.
fn used_percent(pool: &PoolView) -> Option<u8> {
    let (used, usable) = (u128::from(pool.used), u128::from(pool.used) + u128::from(pool.free));
    u8::try_from((100 * used + usable / 2).checked_div(usable)?).ok()
}

/// The start of the silence as this controller counts it. The time is cut to whole seconds, so that it is the same in each answer.
fn silent_since(world: &World<'_>, node: NodeId) -> Option<WallTime> {
    let observed = world.observed.filter(|_| world.is_reachable(node) == Some(false))?;
    let seen = observed.nodes.get(&node);
    if seen.is_some_and(|seen| seen.unreached.is_some()) {
        return None;
    }
    let silent_ms = seen.and_then(|seen| seen.silent_ms).unwrap_or(observed.controller_age_ms);
    let since = observed.at.0.saturating_sub(i64::try_from(silent_ms).ok()?);
    Some(WallTime(since - since.rem_euclid(1000)))
}

/// An earlier controller may have missed the node first.
pub(super) fn unreachable_since(world: &World<'_>, node: NodeId) -> Option<WallTime> {
    let since = silent_since(world, node)?;
    let has_reported = world.observed?.nodes.get(&node).is_some_and(|seen| seen.silent_ms.is_some());
    let recorded = world.record.notices.unreachable.get(&node).filter(|_| !has_reported);
    Some(recorded.map_or(since, |recorded| since.min(*recorded)))
}

/// A lost leader is replaced by an election, and a cluster's only member is never replaced.
fn members_replaced_at(world: &World<'_>, node: &NodeRecord) -> Option<WallTime> {
    let since = silent_since(world, node.id).filter(|_| node.service == NodeService::Open)?;
    let replaceable = world.record.clusters_on(node.id).filter(|(cluster, member)| {
        cluster.lifecycle == Lifecycle::Active
            && cluster.spec.members > 1
            && cluster.leadership.leader() != Some(member.id)
            && has_spare_host(world, cluster)
    });
    replaceable.filter_map(|(cluster, _)| cluster.spec.replace_after.0).min().map(|after| since.plus(after))
}

/// The lines between different regions. One dead host does not count against its region's lines.
pub(super) fn region_lines(world: &World<'_>, mut measured: MeasuredLines) -> Vec<RegionLineView> {
    let nodes = || world.record.nodes.values();
    let is_lost = |node: &NodeRecord| world.is_reachable(node.id) == Some(false);
    let alive: BTreeSet<&String> = nodes().filter(|node| !is_lost(node)).map(|node| &node.region).collect();
    let lost: BTreeSet<NodeId> =
        nodes().filter(|node| is_lost(node) && alive.contains(&node.region)).map(|node| node.id).collect();
    measured.matrix.retain(|from, row| {
        row.retain(|to, _| !lost.contains(to));
        !lost.contains(from)
    });
    let mut lines = NetworkView::new(world, &measured, &BTreeMap::new()).regions;
    lines.retain(|line| line.from != line.to);
    lines
}
