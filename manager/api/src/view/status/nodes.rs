//! The status of each host, and the lines between regions.

use super::answer::StatusNodeView;
use super::words::{count, listed};
use crate::network::MeasuredLines;
use crate::view::lost_members::{Prospect, prospects};
use crate::view::{NetworkView, PoolView, RegionLineView, World};
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeRecord, NodeService};
use pgstead_types::storage::StorageSeen;
use pgstead_types::{ClusterId, NodeId, WallTime};
use std::collections::{BTreeMap, BTreeSet};

/// A node as all callers see it, and the clusters that have a member on it.
pub(super) struct Surveyed {
    /// Without the fields that depend on the caller's scope.
    pub view: StatusNodeView,
    /// The cluster, and whether the member leads it.
    members: Vec<(ClusterId, bool)>,
    /// If the node is unreachable: the members that no host can take, and the clusters that have no other member, by name.
    without_host: Vec<(ClusterId, String)>,
    without_copy: Vec<(ClusterId, String)>,
}

type LostMember<'a> = (&'a ClusterRecord, &'a MemberRecord, Prospect);

/// Sorted by region, zone and name.
pub(super) fn survey(world: &World<'_>) -> Vec<Surveyed> {
    let mut members: BTreeMap<NodeId, Vec<(ClusterId, bool)>> = BTreeMap::new();
    for cluster in world.record.clusters.values() {
        for member in cluster.members.values() {
            members.entry(member.node).or_default().push((cluster.id, cluster.leadership.leader() == Some(member.id)));
        }
    }
    let witness = world.record.witness_node();
    let mut nodes: Vec<&NodeRecord> = world.record.nodes.values().chain(witness.as_ref()).collect();
    nodes.sort_by_key(|node| (&node.region, &node.zone, &node.name));
    let surveyed = |node: &NodeRecord| {
        let lost = if world.is_reachable(node.id) == Some(false) { prospects(world, node.id) } else { Vec::new() };
        let with = |wanted: Prospect| lost.iter().filter(move |(.., prospect)| *prospect == wanted);
        Surveyed {
            view: view(world, node, &lost),
            members: members.remove(&node.id).unwrap_or_default(),
            without_host: with(Prospect::NoHost)
                .map(|(cluster, member, _)| (cluster.id, member.name.clone()))
                .collect(),
            without_copy: with(Prospect::OnlyCopy)
                .map(|(cluster, ..)| (cluster.id, cluster.spec.name.clone()))
                .collect(),
        }
    };
    nodes.into_iter().map(surveyed).collect()
}

impl Surveyed {
    pub(super) fn for_scope(&self, sees: &impl Fn(ClusterId) -> bool) -> StatusNodeView {
        let seen = || self.members.iter().filter(|(cluster, _)| sees(*cluster));
        StatusNodeView {
            members: count(seen()),
            leaders: count(seen().filter(|(_, leads)| *leads)),
            stranded: self.stranded(sees),
            ..self.view.clone()
        }
    }

    fn stranded(&self, sees: &impl Fn(ClusterId) -> bool) -> Option<String> {
        let [members, clusters] = [&self.without_host, &self.without_copy]
            .map(|all| Vec::from_iter(all.iter().filter(|(cluster, _)| sees(*cluster)).map(|(_, name)| name.as_str())));
        let verb = if clusters.len() == 1 { "has" } else { "have" };
        let no_copy = format!("{} {verb} no other copy.", listed(&clusters));
        let no_host = format!("No host can take {}. Bring {} back, or add a host.", listed(&members), self.view.name);
        match (members.len(), clusters.len()) {
            (0, 0) => None,
            (0, _) => Some(format!("{no_copy} Bring {} back.", self.view.name)),
            (_, 0) => Some(no_host),
            _ => Some(format!("{no_host} {no_copy}")),
        }
    }
}

fn view(world: &World<'_>, node: &NodeRecord, lost: &[LostMember<'_>]) -> StatusNodeView {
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
        witness: world.record.is_witness(node.id),
        controller: world.controller == Some(node.id),
        reachable: world.is_reachable(node.id),
        unreachable_since: unreachable_since(world, node.id).map(|since| since.to_string()),
        members_replaced_at: members_replaced_at(world, node, lost).map(|at| at.to_string()),
        stranded: None,
        all_members_stranded: !lost.is_empty() && lost.iter().all(|(.., prospect)| prospect.is_stranded()),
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
    let since = since.max(world.record.nodes.get(&node)?.joined_at.0);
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
fn members_replaced_at(world: &World<'_>, node: &NodeRecord, lost: &[LostMember<'_>]) -> Option<WallTime> {
    let since = silent_since(world, node.id).filter(|_| node.service == NodeService::Open)?;
    let replaceable = lost.iter().filter(|(cluster, member, prospect)| {
        *prospect == Prospect::Replaceable && cluster.spec.members > 1 && cluster.leadership.leader() != Some(member.id)
    });
    replaceable.filter_map(|(cluster, ..)| cluster.replace_after()).min().map(|after| since.plus(after))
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
