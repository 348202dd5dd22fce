//! Chooses the members from which followers stream.

use pgstead_types::MemberId;
use pgstead_types::handover::Published;
use pgstead_types::network::directory::DirectoryCluster;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::routes::{Endpoint, RouteFollowers};

pub(super) fn of(
    record: &Record,
    cluster: &ClusterRecord,
    listed: &DirectoryCluster,
    endpoint: impl Fn(MemberId) -> Option<Endpoint>,
) -> RouteFollowers {
    if cluster.followers.all.is_empty() {
        return RouteFollowers::default();
    }
    let processor = record.processor_of(cluster.members.values()).cloned().unwrap_or_default();
    RouteFollowers {
        certificates_pem: cluster.followers.all.values().map(|follower| follower.certificate_pem.clone()).collect(),
        sources: calc_sources(cluster, listed).into_iter().filter_map(endpoint).collect(),
        published: Some(Published { processor, ..cluster.published() }),
    }
}

/// A leader sends WAL before any standby has it, so its loss could leave a follower ahead of the next leader. The WAL of a synchronous
/// standby takes part in the election.
fn calc_sources(cluster: &ClusterRecord, listed: &DirectoryCluster) -> Vec<MemberId> {
    if listed.epoch != cluster.epoch || !cluster.is_in_service() || !cluster.has_stable_roles() || cluster.begins() {
        return Vec::new();
    }
    // Under a seal the standbys stay sources, so a follower gets the shutdown checkpoint without reconnecting.
    let mut sources = Vec::from_iter(cluster.leadership.head());
    let stays = |member: &MemberId| listed.change.as_ref().is_none_or(|change| !change.leaving.contains(member));
    match cluster.configs.last().filter(|config| !config.commits_without_standby()) {
        Some(config) => sources.extend(config.sync_set.members.iter().map(|standby| standby.member).filter(stays)),
        None => sources.extend(listed.leader),
    }
    sources
}

/// Clients do wait during an upgrade's seal, and during the election of a promotion.
pub(super) fn why_no_writes(cluster: &ClusterRecord, listed: &DirectoryCluster) -> Option<String> {
    cluster.leadership.head().filter(|_| listed.leader.is_none() && !cluster.refuses_readers())?;
    let why = match cluster.demoted_to() {
        Some(successor) => format!("has handed its writes to {successor}"),
        None => cluster.source().map(|_| "is a standby cluster, and takes no writes".to_string())?,
    };
    Some(match cluster.ports.read_only {
        0 => format!("{why}; use its read-only connection string"),
        port => format!("{why}; its read-only port is {port}"),
    })
}
