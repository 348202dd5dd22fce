//! Limits the copies that the controller begins by itself: from one node, to one node, and in the whole deployment.
//!
//! The loss of a zone makes thousands of them due at once, and they would take the disks and lines of the members that are left.

use crate::observed::{Observed, Presence};
use crate::placement::{Facts, PlacementRequest, place};
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord, Record, Standing};
use pgstead_types::report::MemberReport;
use pgstead_types::{ClusterId, NodeId};

/// The copies from one node, and those to one node: of readers and warm standbys, of successors, and of a cluster's last data.
const EXTRAS_PER_NODE: usize = 1;
const SUCCESSORS_PER_NODE: usize = 2;
const RESCUES_PER_NODE: usize = 4;
/// The whole deployment gets the limit of one node for every eight reachable nodes, and at least four times.
const NODES_PER_SHARE: usize = 8;
const SHARES_MIN: usize = 4;
/// After this many placements have found only busy nodes, no more are tried until the next count. Each one reads every node.
const VAIN_PLACEMENTS_MAX: usize = 8;

/// The copies that were under way at one moment.
#[derive(Debug)]
pub struct CopyLimits {
    running: Vec<Running>,
    shares: usize,
    vain_placements: usize,
}

#[derive(Debug)]
struct Running {
    cluster: ClusterId,
    from: NodeId,
    to: NodeId,
}

/// The copy must wait until another one has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CopyWaits;

/// The number of the cluster's members that are reachable and have its data.
pub(super) fn count_copies(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> usize {
    cluster.members.keys().filter_map(|member| observed.fresh(cluster, *member, policy)?.identity()).count()
}

impl CopyLimits {
    /// Reads all clusters. A copy that fails, or whose node is unreachable, does not count, because it could hold its place for ever.
    pub fn count(record: &Record, observed: &Observed, policy: &Policy) -> Self {
        let is_reachable = |node: NodeId| observed.presence(node, policy) == Presence::Fresh;
        let is_busy = |seen: &MemberReport| {
            seen.identity().is_none() && seen.working.as_ref().is_none_or(|working| working.error.is_none())
        };
        let mut running = Vec::new();
        for cluster in record.clusters.values().filter(|cluster| cluster.is_confirmed()) {
            let is_copied = |member: &&MemberRecord| {
                member.standing == Standing::Joining
                    && !cluster.is_stopped(member.id)
                    && is_reachable(member.node)
                    && observed.last(cluster, member.id).is_none_or(is_busy)
            };
            for member in cluster.members.values().filter(is_copied) {
                let leader = cluster.leader().filter(|leader| is_reachable(leader.node));
                running.extend(leader.map(|leader| Running {
                    cluster: cluster.id,
                    from: leader.node,
                    to: member.node,
                }));
            }
        }
        let reachable = record.nodes.keys().filter(|node| is_reachable(**node)).count();
        Self { running, shares: SHARES_MIN.max(reachable / NODES_PER_SHARE), vain_placements: 0 }
    }

    /// Whether a copy for `request` may begin. Returns a node for it, if the best node receives too many copies and another is as good
    /// for the cluster's spread.
    pub fn try_admit(
        &mut self,
        record: &Record,
        observed: &Observed,
        policy: &Policy,
        cluster: &ClusterRecord,
        request: PlacementRequest<'_>,
    ) -> Result<Option<NodeId>, CopyWaits> {
        let per_node = match request {
            PlacementRequest::Extra { .. } => EXTRAS_PER_NODE,
            _ if count_copies(cluster, observed, policy) <= 1 => RESCUES_PER_NODE,
            _ => SUCCESSORS_PER_NODE,
        };
        let (running, source) = (&self.running, cluster.leader().map(|leader| leader.node));
        // Commits may need several successors of one cluster, so these do not wait for each other.
        let from_source = running.iter().filter(|copy| Some(copy.from) == source && copy.cluster != cluster.id);
        if running.len() >= per_node * self.shares || from_source.count() >= per_node {
            return Err(CopyWaits);
        }
        let mut targets = Vec::from_iter(running.iter().map(|copy| copy.to));
        targets.sort_unstable();
        let busy = Vec::from_iter(targets.chunk_by(|a, b| a == b).filter(|to| to.len() >= per_node).map(|to| to[0]));
        if busy.is_empty() {
            return Ok(None);
        }
        if self.vain_placements >= VAIN_PLACEMENTS_MAX {
            return Err(CopyWaits);
        }
        let choose = |facts: &Facts, request: PlacementRequest<'_>| {
            let placed = place(record, facts, &cluster.spec, request);
            let chosen = placed.judgement.chosen().next().map(|best| (best.node, best.in_zone, best.in_region));
            chosen.filter(|_| placed.refused.is_none())
        };
        let facts = Facts::seen(observed, policy, observed.now);
        let Some((_, in_zone, in_region)) = choose(&facts, request).filter(|(best, ..)| busy.contains(best)) else {
            return Ok(None);
        };
        // A second choice must have room, which only an early copy always needs.
        let with_room = match request {
            PlacementRequest::Replacement { cluster, member, .. } => PlacementRequest::EarlyCopy { cluster, member },
            other => other,
        };
        match choose(&facts.without(&busy), with_room).filter(|_| cluster.spec.hosts.is_empty()) {
            Some((other, zone, region)) if zone <= in_zone && region <= in_region => Ok(Some(other)),
            _ => {
                self.vain_placements += 1;
                Err(CopyWaits)
            }
        }
    }
}
