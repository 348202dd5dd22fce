//! Renders the Prometheus metrics on each request, from the record and the controller's view. No metric state is kept, so a deleted cluster
//! leaves no series behind, and nothing is counted twice.

use super::health_metrics;
use crate::controller::View;
use pgstead_api::view::World;
use pgstead_consensus::Leadership;
use pgstead_core::Connection;
use pgstead_types::backups::ArchiveSeen;
use pgstead_types::record::{ClusterRecord, Drilled, Lifecycle};
use pgstead_types::report::MemberReport;
use pgstead_types::storage::PoolState;
use pgstead_types::{NodeId, Tick};
use std::fmt::Write;

/// The labels and the value of each series in a Prometheus metric family.
type Series = Vec<(String, f64)>;

type OfArchive = fn(&ArchiveSeen, Option<&Drilled>) -> Option<f64>;

/// The backup metrics. Each has one series per cluster and repository.
const BACKUPS: [(&str, &str, OfArchive); 7] = [
    ("pgstead_backup_wal_age_seconds", "Time since the repository last had all WAL.", |seen, _| {
        Some(seen.wal_age_ms as f64 / 1e3)
    }),
    ("pgstead_backup_last_timestamp_seconds", "End of the newest backup; 0 without one.", |seen, _| {
        Some(seen.last_backup.unwrap_or_default().0 as f64 / 1e6)
    }),
    ("pgstead_backup_restorable_from_timestamp_seconds", "Beginning of the newest restorable range.", |seen, _| {
        Some(seen.restorable?.from.0 as f64 / 1e6)
    }),
    ("pgstead_backup_restorable_until_timestamp_seconds", "End of that range; 0 without one.", |seen, _| {
        Some(seen.restorable.map_or(0, |range| range.until.0) as f64 / 1e6)
    }),
    ("pgstead_backup_proven_timestamp_seconds", "When a restore drill last succeeded.", |_, drilled| {
        Some(drilled?.proven?.at.0 as f64 / 1e3)
    }),
    ("pgstead_backup_restore_seconds", "How long the restore of that drill took.", |_, drilled| {
        Some(drilled?.proven?.took_ms as f64 / 1e3)
    }),
    ("pgstead_backup_drill_failed", "Whether the last restore drill failed.", |_, drilled| {
        Some(drilled?.failure.is_some().into())
    }),
];

/// Renders Prometheus' text format, which has one line per series and keeps each metric family together.
pub fn render(world: &World<'_>, raft: Leadership, has_quorum: bool, view: Option<&View>, now: Tick) -> String {
    let (node, record) = (world.answering, world.record);
    let mut text = String::new();
    let mut family = |name: &str, help: &str, lines: Vec<(String, f64)>| {
        if lines.is_empty() {
            return;
        }
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
        for (labels, value) in lines {
            let _ = writeln!(text, "{name}{{{labels}}} {value}");
        }
    };
    let here = format!("node=\"{node}\"");
    let flag = |on: bool| if on { 1.0 } else { 0.0 };
    family(
        "pgstead_raft_leader",
        "Whether this node leads the Raft group.",
        vec![(here.clone(), flag(raft.am_leader))],
    );
    family(
        "pgstead_raft_quorum",
        "Whether enough voters answer for changes to be recorded, as this node sees it.",
        vec![(here.clone(), flag(has_quorum))],
    );
    family("pgstead_raft_term", "Raft's term.", vec![(here.clone(), raft.term as f64)]);
    family("pgstead_record_revision", "Revision of the record on this node.", vec![(here, record.revision as f64)]);
    // Leave out the temporary cluster of a restore drill. It never has a leader, and that must not raise an alert.
    let clusters = || record.clusters.values().filter(|cluster| !cluster.is_drill());
    // A cluster that is deleted, asleep or still being restored is not expected to have a leader or streaming standbys.
    let in_service =
        || clusters().filter(|c| c.lifecycle == Lifecycle::Active && c.restoring().is_none() && !c.sleeps());
    let label = |cluster: &ClusterRecord| format!("cluster=\"{}\"", cluster.spec.name);
    family("pgstead_cluster_epoch", "The cluster's epoch.", clusters().map(|c| (label(c), c.epoch.0 as f64)).collect());
    family(
        "pgstead_cluster_confirmed",
        "Whether the current epoch has a confirmed leader.",
        in_service().filter(|c| !c.serves_only_reads()).map(|c| (label(c), flag(c.is_confirmed()))).collect(),
    );
    family(
        "pgstead_cluster_paused",
        "Whether an operator has paused the cluster or the deployment, so that no failover happens.",
        clusters().map(|c| (label(c), flag(!c.may_act_unasked()))).collect(),
    );
    let sleepers = || clusters().filter(|c| !c.spec.sleep_after.is_off() || !c.sleep.is_unused());
    family(
        "pgstead_cluster_asleep",
        "Whether the cluster is stopped until its next login.",
        sleepers().map(|c| (label(c), flag(c.is_asleep()))).collect(),
    );
    family(
        "pgstead_cluster_wakes",
        "How often the cluster has woken from sleep.",
        sleepers().map(|c| (label(c), c.sleep.wakes as f64)).collect(),
    );
    family(
        "pgstead_cluster_sync_replicas_needed",
        "Standbys that must currently have a commit on disk before it is acknowledged.",
        clusters().filter_map(|c| Some((label(c), f64::from(c.configs.last()?.sync_set.needed)))).collect(),
    );
    family(
        "pgstead_cluster_degraded",
        "Whether commits are acknowledged with fewer standbys than the spec asks for.",
        clusters()
            .filter_map(|c| Some((label(c), flag(c.configs.last()?.sync_set.needed < c.spec.needed()))))
            .collect(),
    );
    let Some(view) = view else { return text };
    let silent = |seen: &pgstead_core::NodeSeen| now.since(seen.reported_at).as_secs_f64();
    let nodes = view.observed.nodes.iter().map(|(node, seen)| (format!("node=\"{node}\""), silent(seen))).collect();
    family("pgstead_node_silent_seconds", "Time since the controller last heard from the node.", nodes);
    let (free, full) = pools(view);
    family("pgstead_pool_free_bytes", "Free space in the node's pool.", free);
    family("pgstead_pool_full", "Whether the pool is too full or too unhealthy for new volumes.", full);
    let findings = clusters().map(|c| (label(c), view.findings.get(&c.id).map_or(0, Vec::len) as f64)).collect();
    family("pgstead_cluster_findings", "Findings about the cluster.", findings);
    let archives = pgstead_core::reported_archives(record, &view.observed, now);
    for (name, help, value) in BACKUPS {
        let line = |seen: &ArchiveSeen| {
            let labels = format!("{},repository=\"{}\"", label(record.clusters.get(&seen.cluster)?), seen.repository);
            Some((labels, value(seen, record.drilled(seen.cluster, &seen.repository))?))
        };
        family(name, help, archives.iter().filter_map(line).collect());
    }

    for (name, help, lines) in health_metrics::families(world, clusters()) {
        family(name, help, lines);
    }

    let mut streaming = Vec::new();
    for cluster in in_service() {
        // A standby counts as streaming only while its node is connected. The last report of a lost node is stale.
        let streams = |member| {
            let receiver = |report: &MemberReport| report.as_standby()?.receiver;
            reports(cluster, view).any(|(_, report, is_here)| {
                report.member == member && is_here && receiver(report).is_some_and(|receiver| receiver.streaming)
            })
        };
        for member in cluster
            .members
            .values()
            .filter(|member| Some(member.id) != cluster.leadership.leader().or(cluster.leadership.head()))
        {
            streaming.push((format!("{},member=\"{}\"", label(cluster), member.name), flag(streams(member.id))));
        }
    }
    let mut lag = Vec::new();
    let (mut lease, mut refusing) = (Vec::new(), Vec::new());
    for cluster in clusters() {
        for (name, report, _) in reports(cluster, view) {
            let labels = format!("{},member=\"{name}\"", label(cluster));
            if let Some(seen) = report.lease {
                lease.push((labels.clone(), seen.remaining_ms as f64 / 1000.0));
            }
            if let Some(seen) = report.refusing {
                refusing.push((labels.clone(), seen.remaining_ms as f64 / 1000.0));
            }
            if let Some(primary) = report.as_primary() {
                for sender in &primary.senders {
                    let (Some(incarnation), Some(flushed)) = (sender.incarnation, sender.flushed) else { continue };
                    let Some(member) = cluster.members.get(&incarnation.member) else { continue };
                    let labels = format!("{},member=\"{}\"", label(cluster), member.name);
                    lag.push((labels, primary.flushed.bytes_since(flushed).0 as f64));
                }
            }
        }
    }
    family("pgstead_member_streaming", "Whether the standby streams.", streaming);
    family("pgstead_member_lag_bytes", "WAL that the leader has on disk and the standby lacks.", lag);
    family("pgstead_member_lease_seconds", "Time left on the guard's lease, as of the last report.", lease);
    family(
        "pgstead_member_refusing_seconds",
        "How long the member will refuse elections, as of the last report.",
        refusing,
    );
    text
}

/// Two series per pool of each node: its free space, and whether it refuses new volumes.
fn pools(view: &View) -> (Series, Series) {
    let of = |(node, seen): (&NodeId, &pgstead_core::NodeSeen)| {
        let pools = seen.report.storage.iter().flat_map(|storage| storage.pools());
        let each = pools.map(|pool| {
            let labels = format!("node=\"{node}\",pool=\"{}\"", pool.name);
            let full = if pool.state == PoolState::Fine { 0.0 } else { 1.0 };
            ((labels.clone(), pool.free.0 as f64), (labels, full))
        });
        each.collect::<Vec<_>>()
    };
    view.observed.nodes.iter().flat_map(of).unzip()
}

/// The latest report of each of the cluster's members, with the member's name and whether its node is connected.
fn reports<'a>(cluster: &'a ClusterRecord, view: &'a View) -> impl Iterator<Item = (&'a str, &'a MemberReport, bool)> {
    cluster.members.values().filter_map(|member| {
        let seen = view.observed.nodes.get(&member.node)?;
        let report = seen.report.members.iter().find(|report| report.member == member.id)?;
        Some((member.name.as_str(), report, seen.connection == Connection::Open))
    })
}
