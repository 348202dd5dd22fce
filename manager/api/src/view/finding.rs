//! Findings with names instead of ids.

use super::World;
use super::lost_members::{Prospect, prospects};
use super::remedies::{self, RemedyView, Subjects};
use crate::backend_answers::finding_list::Subject;
use crate::schema::ToSchema;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{Finding, FindingCode, Severity};
use serde::{Deserialize, Serialize};

/// An observed fact that explains why pgstead acts or does not act.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FindingView {
    /// `info`, `warning` or `error`.
    #[schema(value_type = String, example = "warning")]
    pub severity: Severity,
    /// Stable, in snake case.
    #[schema(value_type = String)]
    pub code: FindingCode,
    /// What is wrong, what was expected, what happens next.
    pub message: String,
    pub cluster: Option<String>,
    pub member: Option<String>,
    pub node: Option<String>,
    /// The finding in a few words, with the name of its subject. Older nodes send none.
    #[serde(default)]
    pub title: String,
    /// What to do; absent if nothing needs doing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<RemedyView>,
    /// When the finding began. Only errors and warnings that have lasted 10 s have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(format = "date-time")]
    pub since: Option<String>,
}

impl FindingView {
    pub(crate) fn new(world: &World<'_>, finding: &Finding) -> Self {
        let clusters = &world.record.clusters;
        let named = finding.cluster.and_then(|id| clusters.get(&id));
        let held = finding.member.and_then(|id| {
            let cluster =
                named.filter(|cluster| cluster.held(id).is_some()).or_else(|| world.record.cluster_of_member(id))?;
            Some((cluster, cluster.held(id)?))
        });
        let cluster =
            finding.cluster.map(|id| named.map_or_else(|| id.to_string(), |cluster| cluster.spec.name.clone()));
        let member = finding.member.map(|id| held.map_or_else(|| id.to_string(), |(_, member)| member.name.clone()));
        let node = finding.node.map(|id| world.node_ref(id).name);
        // A finding about a member is also about its cluster and its node.
        let host = held.and_then(|(_, member)| world.record.nodes.get(&member.node));
        let subjects = Subjects {
            cluster: cluster.as_deref().or(held.map(|(cluster, _)| cluster.spec.name.as_str())),
            member: member.as_deref(),
            node: node.as_deref().or(host.map(|host| host.name.as_str())),
        };
        let case = case_of(world, finding, named.or(held.map(|(cluster, _)| cluster)));
        Self {
            severity: finding.severity,
            code: finding.code.clone(),
            message: finding.message.clone(),
            title: remedies::title(finding.code.as_str(), case, subjects),
            remedy: remedies::remedy(finding.code.as_str(), case, subjects),
            since: world.record.notices.since(finding).map(|since| since.to_string()),
            cluster,
            member,
            node,
        }
    }
}

/// The circumstance for which the table of remedies may have a line of its own.
fn case_of(world: &World<'_>, finding: &Finding, cluster: Option<&ClusterRecord>) -> Option<&'static str> {
    let Some(node) = finding.node.filter(|_| finding.code == FindingCode::NodeUnreachable) else {
        return cluster.filter(|cluster| cluster.members.len() == 1).map(|_| "only_member");
    };
    let all = Vec::from_iter(prospects(world, node).into_iter().map(|(.., prospect)| prospect));
    match () {
        () if all.is_empty() => Some("no_members"),
        () if all.iter().all(|prospect| *prospect == Prospect::OnlyCopy) => Some("only_copies"),
        () => all.iter().all(|prospect| prospect.is_stranded()).then_some("no_host"),
    }
}

/// The finding that replaces the observations when the controller supplied none.
pub(super) fn not_observed(world: &World<'_>) -> Finding {
    let node = world.node_ref(world.answering).name;
    let why = match world.controller {
        None => "the Raft group has no leader",
        Some(_) => "the controller did not answer",
    };
    let message = format!(
        "{why}, so this is node {node}'s copy of the record alone: what members do now is unknown and newer changes may \
         be missing; check the voters' daemons and the network between them"
    );
    Finding::warning(FindingCode::NotObserved, message)
}

/// The finding for a lost Raft quorum. It affects every cluster, because no decision can be recorded.
pub(super) fn no_quorum(world: &World<'_>) -> Option<Finding> {
    let why = world.raft.no_quorum.as_ref()?;
    let message = format!(
        "the Raft group has no quorum: {why}. Until a majority of the voters is reachable again, no change is \
         recorded, no failover happens, and nothing lost is replaced. Leaders keep serving while enough standbys \
         agree not to elect another one. Start the voters' daemons, or repair the network between them. If they are \
         permanently lost, see docs/operate/recovery.md"
    );
    Some(Finding::error(FindingCode::NoQuorum, message))
}

/// Everything known about one cluster, most severe first.
pub(super) fn of_cluster(world: &World<'_>, cluster: &ClusterRecord) -> Vec<FindingView> {
    no_quorum(world)
        .map(|finding| FindingView::new(world, &finding))
        .into_iter()
        .chain(seen_of_cluster(world, cluster))
        .collect()
}

/// The codes of a cluster's errors, each once. A lost quorum concerns all clusters, and is shown with the nodes.
pub(super) fn error_codes(world: &World<'_>, cluster: &ClusterRecord) -> Vec<String> {
    let errors = seen_of_cluster(world, cluster).into_iter().filter(|finding| finding.severity == Severity::Error);
    errors.map(|finding| finding.code.to_string()).collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

/// A finding about the cluster with one of these codes, from the controller or from a fresh report.
pub(super) fn first_with<'a>(world: &World<'a>, cluster: &ClusterRecord, codes: &[FindingCode]) -> Option<&'a Finding> {
    let of_members = cluster.members.keys().filter_map(|id| world.fresh(*id)).flat_map(|seen| &seen.report.findings);
    let mut all = world.observed?.findings.about(Subject::Cluster(cluster.id)).chain(of_members);
    all.find(|finding| finding.cluster == Some(cluster.id) && codes.contains(&finding.code))
}

/// Adds the reason for a bad health as a finding, unless a warning or an error is there already.
pub(super) fn ensure_explained(world: &World<'_>, cluster: &ClusterRecord, why: &str, findings: &mut Vec<FindingView>) {
    if findings.iter().all(|finding| finding.severity == Severity::Info) {
        findings
            .insert(0, FindingView::new(world, &Finding::warning(FindingCode::NotHealthy, why).on_cluster(cluster.id)));
    }
}

fn seen_of_cluster(world: &World<'_>, cluster: &ClusterRecord) -> Vec<FindingView> {
    let shared = super::pause::deployment_paused(world.record).filter(|_| cluster.planned.paused_with_deployment);
    let pauses = Vec::from_iter(shared.into_iter().chain(super::pause::cluster_paused(cluster)));
    let Some(observed) = world.observed else {
        return [not_observed(world)].iter().chain(&pauses).map(|finding| FindingView::new(world, finding)).collect();
    };
    let mut all: Vec<&Finding> = observed.findings.about(Subject::Cluster(cluster.id)).collect();
    all.extend(&pauses);
    for member in cluster.members.values() {
        all.extend(observed.findings.about(Subject::Member(member.id)));
        let of_node = observed.findings.about(Subject::Node(member.node));
        all.extend(of_node.filter(|finding| finding.cluster.is_none() && finding.member.is_none()));
    }
    let held = cluster.members.keys().chain(cluster.departed.keys());
    all.extend(held.filter_map(|id| world.seen(*id)).flat_map(|seen| &seen.report.findings));
    let voters = voters_too_close(world, cluster);
    all.extend(&voters);
    sorted(world, all)
}

/// Everything known about one node.
pub(super) fn of_node(world: &World<'_>, node: pgstead_types::NodeId) -> Vec<FindingView> {
    let seen = match world.observed {
        None => vec![FindingView::new(world, &not_observed(world))],
        Some(observed) => {
            // A finding about the whole deployment is shown with every node.
            let subjects = [Subject::Node(node), Subject::Deployment];
            sorted(world, subjects.into_iter().flat_map(|subject| observed.findings.about(subject)).collect())
        }
    };
    no_quorum(world).map(|finding| FindingView::new(world, &finding)).into_iter().chain(seen).collect()
}

fn sorted(world: &World<'_>, mut all: Vec<&Finding>) -> Vec<FindingView> {
    all.sort_by(|a, b| b.severity.cmp(&a.severity).then_with(|| a.cmp(b)));
    all.dedup();
    all.into_iter().map(|finding| FindingView::new(world, finding)).collect()
}

/// The finding for a zone or region that holds most voters: commits would survive its loss, but no failover could happen.
pub(super) fn voters_too_close(world: &World<'_>, cluster: &ClusterRecord) -> Option<Finding> {
    let survive = Some(cluster.spec.survive).filter(|survive| !survive.is_host())?;
    let places: Vec<_> =
        world.raft.voters.iter().filter_map(|node| Some(world.record.node_or_witness(*node)?.place())).collect();
    let most = *survive.sizes(&places).first().filter(|most| 2 * **most >= places.len())?;
    let text = format!(
        "one {survive} has {most} of the {} voters, so no failover follows its loss; add a node or a witness in a third {survive}",
        places.len()
    );
    Some(Finding::warning(FindingCode::VotersTooClose, text).on_cluster(cluster.id))
}
