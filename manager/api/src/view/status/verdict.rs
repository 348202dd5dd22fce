//! Sums the status up: its counts, and whether to act.

use super::answer::{Condition, Level, StatusClusterView, StatusCounts, StatusNodeView, VerdictView};
use super::findings::Listed;
use super::words::{count, counted};
use crate::view::World;
use pgstead_types::Severity;

pub(super) fn counts(
    world: &World<'_>,
    nodes: &[StatusNodeView],
    clusters: &[&StatusClusterView],
    findings: &[&Listed],
) -> StatusCounts {
    let active = || clusters.iter().filter(|cluster| cluster.level != Level::Inactive);
    let members = || active().flat_map(|cluster| &cluster.members);
    let reachable = || nodes.iter().filter(|node| node.reachable == Some(true));
    let if_observed = |count: u32| world.observed.map(|_| count);
    let with = |severity| count(findings.iter().filter(|listed| listed.finding.severity == severity));
    let serving = members().filter(|member| matches!(member.condition, Condition::Healthy | Condition::Behind));
    StatusCounts {
        clusters: count(active()),
        clusters_taking_writes: if_observed(count(active().filter(|cluster| cluster.takes_writes == Some(true)))),
        clusters_inactive: count(clusters.iter()) - count(active()),
        nodes: count(nodes.iter()),
        nodes_reachable: if_observed(count(reachable())),
        voters: count(world.raft.voters.iter()),
        voters_reachable: if_observed(count(reachable().filter(|node| node.votes))),
        members: count(members()),
        members_healthy: if_observed(count(serving)),
        errors: with(Severity::Error),
        warnings: with(Severity::Warning),
    }
}

/// Raft notices a lost quorum after some seconds. Until then, too few reporting voters make it unknown.
pub(super) fn quorum(world: &World<'_>, counts: &StatusCounts) -> Option<bool> {
    match world.raft.no_quorum {
        Some(_) => Some(false),
        None => counts.voters_reachable.filter(|reachable| 2 * reachable > counts.voters).map(|_| true),
    }
}

/// `clusters` are sorted worst first.
pub(super) fn verdict(quorum: Option<bool>, counts: &StatusCounts, clusters: &[&StatusClusterView]) -> VerdictView {
    let worst = clusters.first().map_or(Level::Ok, |cluster| cluster.level);
    let level = match quorum {
        _ if counts.errors > 0 => Level::Error,
        Some(true) if counts.warnings > 0 => worst.max(Level::Warning),
        Some(true) => worst.max(Level::Ok),
        Some(false) => Level::Error,
        None => worst.max(Level::Unknown),
    };
    let at_warning = count(clusters.iter().filter(|cluster| cluster.level == Level::Warning));
    let trouble = match counts.nodes_reachable.map(|reachable| counts.nodes - reachable) {
        _ if quorum == Some(false) => Some("The voters have no quorum.".to_string()),
        None => Some("No controller answers.".to_string()),
        Some(lost @ 1..) => Some(counted(lost, "host is unreachable.", "hosts are unreachable.")),
        Some(0) if counts.errors > 0 => {
            Some(counted(counts.errors, "error needs attention.", "errors need attention."))
        }
        Some(0) if at_warning > 0 => Some(counted(at_warning, "cluster needs a look.", "clusters need a look.")),
        Some(0) => (counts.warnings > 0).then(|| counted(counts.warnings, "warning is open.", "warnings are open.")),
    };
    VerdictView { level, writes: writes(counts, clusters), trouble }
}

fn writes(counts: &StatusCounts, clusters: &[&StatusClusterView]) -> String {
    let standbys = count(clusters.iter().filter(|cluster| cluster.standby && cluster.level != Level::Inactive));
    let of_standbys = counted(standbys, "cluster is a standby.", "clusters are standbys.");
    match (counts.clusters - standbys, standbys) {
        (writers, 0) => of_writers(writers, counts, clusters),
        (0, _) => of_standbys,
        (writers, _) => format!("{} {of_standbys}", of_writers(writers, counts, clusters)),
    }
}

/// `writers` is the number of clusters that are meant to take writes.
fn of_writers(writers: u32, counts: &StatusCounts, clusters: &[&StatusClusterView]) -> String {
    // Active clusters come first, and among them those that take no writes.
    let first = clusters.iter().find(|cluster| !cluster.standby).map_or("", |cluster| cluster.name.as_str());
    match (writers, counts.clusters_taking_writes.map(|taking| writers - taking)) {
        (0, _) if counts.clusters_inactive == 0 => "There are no clusters yet.".to_string(),
        (0, _) if clusters.iter().any(|cluster| cluster.reason == super::clusters::ASLEEP) => {
            "No cluster is awake.".to_string()
        }
        (0, _) => "No cluster is in service.".to_string(),
        (1, None) => format!("The state of {first} is unknown."),
        (all, None) => format!("The state of {all} clusters is unknown."),
        (1, Some(0)) => format!("{first} takes writes."),
        (2, Some(0)) => "Both clusters take writes.".to_string(),
        (all, Some(0)) => format!("All {all} clusters take writes."),
        (_, Some(1)) => format!("{first} takes no writes."),
        (all, Some(stopped)) => format!("{stopped} of {all} clusters take no writes."),
    }
}
