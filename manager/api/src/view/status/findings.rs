//! The findings of the whole deployment in one list, and the tokens that may see each.

use super::nodes::unreachable_since;
use crate::caller::Caller;
use crate::view::{FindingView, World, edge, finding, pause};
use pgstead_types::network::edges::EdgeSeen;
use pgstead_types::record::{Chore, ClusterRecord, NodeRecord, NodeService};
use pgstead_types::{ClusterId, Finding, FindingCode, NodeId, Severity};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The tokens that may see a finding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Audience {
    /// The text names no cluster.
    EveryToken,
    /// The text may name any cluster.
    Deployment,
    Cluster(ClusterId),
}

#[derive(PartialEq)]
pub(super) struct Listed {
    pub finding: Finding,
    pub audience: Audience,
}

/// Selects findings. Each field that is set must match.
#[derive(Default)]
pub(crate) struct FindingFilter<'a> {
    /// This severity or a higher one.
    pub severity: Option<Severity>,
    pub code: Option<&'a str>,
    /// Findings about the cluster, its members' nodes, and the quorum.
    pub cluster: Option<&'a ClusterRecord>,
    /// Findings about the node and its members.
    pub node: Option<NodeId>,
}

/// The findings of the controller, the nodes, the edges and the members, in no order.
pub(super) fn collect(world: &World<'_>, edges: &BTreeMap<NodeId, EdgeSeen>) -> Vec<Listed> {
    let for_all = |finding| Listed { finding, audience: Audience::EveryToken };
    let mut all: Vec<Listed> = finding::no_quorum(world).map(for_all).into_iter().collect();
    all.extend(pause::deployment_paused(world.record).map(for_all));
    for cluster in world.record.clusters_with_chore(Chore::Pause) {
        let audience = Audience::Cluster(cluster.id);
        all.extend(pause::cluster_paused(cluster).map(|finding| Listed { finding, audience }));
    }
    let Some(observed) = world.observed else {
        all.push(for_all(finding::not_observed(world)));
        return all;
    };
    all.extend(world.record.nodes.values().filter_map(|node| unreachable(world, node)).map(for_all));
    for (id, held) in &world.record.network.edges {
        let of_edge = edge::findings(world, *id, held, edges.get(id));
        all.extend(of_edge.into_iter().map(|finding| Listed { finding, audience: Audience::Deployment }));
    }
    for cluster in world.record.clusters.values() {
        let held = || cluster.members.keys().chain(cluster.departed.keys());
        let reported = held().filter_map(|member| world.seen(*member)).flat_map(|seen| &seen.report.findings);
        let own = reported.cloned().chain(finding::voters_too_close(world, cluster));
        all.extend(own.map(|finding| Listed { finding, audience: Audience::Cluster(cluster.id) }));
    }
    all.extend(observed.findings.iter().map(|finding| {
        let cluster = finding.cluster.or_else(|| Some(world.record.cluster_of_member(finding.member?)?.id));
        Listed { finding: finding.clone(), audience: cluster.map_or(Audience::Deployment, Audience::Cluster) }
    }));
    all
}

/// All findings of the deployment, in no order. The controller makes its events from them.
/// Its observations then lack the reports of members without findings.
pub fn all_findings(world: &World<'_>, edges: &BTreeMap<NodeId, EdgeSeen>) -> Vec<Finding> {
    collect(world, edges).into_iter().map(|listed| listed.finding).collect()
}

/// Most severe first. Within a severity, the deployment and its nodes come first, because their faults cause those of clusters.
pub(super) fn sort(all: &mut Vec<Listed>) {
    let rank = |listed: &Listed| (Reverse(listed.finding.severity), listed.audience);
    all.sort_by(|one, other| rank(one).cmp(&rank(other)).then_with(|| one.finding.cmp(&other.finding)));
    all.dedup();
}

/// A node that reports but cannot be reached has the finding `node_unreached`, and a locked-out node `node_locked_out`.
fn unreachable(world: &World<'_>, node: &NodeRecord) -> Option<Finding> {
    let since = unreachable_since(world, node.id)?;
    let text = format!("node {} has not reported to the controller since {since}", node.name);
    let finding = match node.service {
        NodeService::LockedOut => return None,
        NodeService::Open => Finding::error(FindingCode::NodeUnreachable, text),
        NodeService::Cordoned => Finding::warning(
            FindingCode::NodeUnreachable,
            format!("{text}; it is cordoned, so its members are not replaced"),
        ),
        NodeService::Draining => Finding::warning(FindingCode::NodeUnreachable, format!("{text}; it is being drained")),
    };
    Some(finding.on_node(node.id))
}

impl Listed {
    pub(super) fn is_seen_by(&self, caller: &Caller) -> bool {
        match self.audience {
            Audience::EveryToken => true,
            Audience::Deployment => caller.sees_all(),
            Audience::Cluster(cluster) => caller.sees(cluster),
        }
    }

    pub(super) fn matches(&self, world: &World<'_>, filter: &FindingFilter<'_>) -> bool {
        let finding = &self.finding;
        let concerns_cluster = |cluster: &ClusterRecord| match (self.audience, finding.node) {
            (Audience::Cluster(id), _) => id == cluster.id,
            (_, Some(node)) => cluster.member_on(node).is_some(),
            (audience, None) => audience == Audience::EveryToken,
        };
        let node_of_member = || match self.audience {
            Audience::Cluster(id) => Some(world.record.clusters.get(&id)?.held(finding.member?)?.node),
            Audience::EveryToken | Audience::Deployment => None,
        };
        filter.severity.is_none_or(|least| finding.severity >= least)
            && filter.code.is_none_or(|code| finding.code == code)
            && filter.cluster.is_none_or(concerns_cluster)
            && filter.node.is_none_or(|node| finding.node == Some(node) || node_of_member() == Some(node))
    }

    pub(super) fn view(&self, world: &World<'_>) -> FindingView {
        let mut view = FindingView::new(world, &self.finding);
        if let Some(node) = self.finding.node.filter(|_| self.finding.code == FindingCode::NodeUnreachable) {
            view.since = unreachable_since(world, node).map(|since| since.to_string());
        }
        view
    }
}
