//! The metrics that repeat the API's judgement of a cluster, so that an alert and `pgstead cluster show` always agree.

use pgstead_api::view::{ClusterView, Health, LimitsView, RpoState, World};
use pgstead_types::record::{ClusterRecord, Lifecycle};
use pgstead_types::{Severity, settings};
use std::collections::BTreeMap;

/// A Prometheus metric family: its name, its help text, and the labels and value of each series.
type Family = (&'static str, &'static str, Vec<(String, f64)>);

const HEALTHS: [(Health, &str); 7] = [
    (Health::Healthy, "healthy"),
    (Health::Degraded, "degraded"),
    (Health::WritesWait, "writes_wait"),
    (Health::NoLeader, "no_leader"),
    (Health::Creating, "creating"),
    (Health::Deleted, "deleted"),
    (Health::Deleting, "deleting"),
];

type OfLimits = fn(&LimitsView) -> Option<f64>;

const LIMITS: [(&str, &str, OfLimits); 7] = [
    ("pgstead_cluster_xid_age", "Age of the oldest transaction ID.", |seen| Some(seen.xid_age.into())),
    ("pgstead_cluster_xid_left_seconds", "Time until its wraparound, without vacuum.", |seen| {
        Some(seen.xid_left_seconds? as f64)
    }),
    ("pgstead_cluster_multixact_age", "Age of the oldest multixact.", |seen| Some(seen.multixact_age.into())),
    ("pgstead_cluster_multixact_left_seconds", "Time until its wraparound, without vacuum.", |seen| {
        Some(seen.multixact_left_seconds? as f64)
    }),
    ("pgstead_cluster_vacuum_held_back_xids", "Age of the oldest holder.", |seen| Some(seen.held_back_xids.into())),
    ("pgstead_cluster_sequence_used_ratio", "Used share of the fullest sequence or integer key.", |seen| {
        Some(f64::from(seen.sequence_used_percent?) / 100.0)
    }),
    ("pgstead_cluster_invalid_indexes", "Invalid indexes.", |seen| Some(seen.invalid_indexes?.into())),
];

/// The Prometheus metrics for the health of these clusters. They have no series unless `world` has the controller's observations of the
/// members.
pub fn families<'a>(world: &World<'_>, clusters: impl Iterator<Item = &'a ClusterRecord>) -> Vec<Family> {
    let mut limits: [Family; 7] = LIMITS.map(|(name, help, _)| (name, help, Vec::new()));
    let [mut health, mut writable, mut rpo_zero, mut findings, mut replay_lag, mut versions, mut source_lag, mut flush] =
        [const { Vec::new() }; 8];
    for cluster in clusters.filter(|_| world.observed.is_some()) {
        let view = ClusterView::new(world, cluster);
        let label = format!("cluster=\"{}\"", view.name);
        health.extend(HEALTHS.map(|(one, word)| (format!("{label},health=\"{word}\""), f64::from(one == view.health))));
        if is_meant_to_commit(cluster) {
            writable.push((label.clone(), f64::from(matches!(view.health, Health::Healthy | Health::Degraded))));
            rpo_zero.push((label.clone(), f64::from(matches!(view.rpo.state, RpoState::Zero | RpoState::WritesWait))));
        }
        source_lag.extend(view.standby.as_ref().and_then(|standby| Some((label.clone(), standby.lag_bytes? as f64))));
        for ((.., series), (.., value)) in limits.iter_mut().zip(LIMITS) {
            series.extend(view.limits.as_ref().and_then(value).map(|value| (label.clone(), value)));
        }
        let mut counts: BTreeMap<String, f64> = BTreeMap::new();
        for finding in &view.findings {
            let severity = match finding.severity {
                Severity::Info => "info",
                Severity::Warning => "warning",
                Severity::Error => "error",
            };
            *counts.entry(format!("{label},code=\"{}\",severity=\"{severity}\"", finding.code)).or_default() += 1.0;
        }
        findings.extend(counts);
        for member in &view.members {
            let Some(seen) = &member.observed else { continue };
            let labels = format!("{label},member=\"{}\"", member.name);
            replay_lag.extend(seen.replay_lag_bytes.map(|bytes| (labels.clone(), bytes as f64)));
            flush.extend(seen.flush_us.map(|time| (labels.clone(), time as f64 / 1e6)));
            if let (Some(running), Some(installed)) = (&seen.postgres_running, &seen.postgres_installed) {
                versions.push((format!("{labels},running=\"{running}\",installed=\"{installed}\""), 1.0));
            }
        }
    }
    let all = [
        ("pgstead_cluster_health", "1 for the cluster's present health, and 0 for the others.", health),
        ("pgstead_cluster_writable", "Whether clients can log in and their commits are acknowledged.", writable),
        ("pgstead_cluster_rpo_zero", "Whether the loss of the leader would lose no acknowledged commit.", rpo_zero),
        (
            "pgstead_cluster_source_lag_bytes",
            "WAL of a standby cluster's source that its head has not replayed.",
            source_lag,
        ),
        ("pgstead_finding", "Findings about the cluster with this code and severity.", findings),
        (
            "pgstead_member_replay_lag_bytes",
            "WAL that the leader has on disk and the standby has not replayed.",
            replay_lag,
        ),
        ("pgstead_member_flush_seconds", "The usual time to flush one block beside the member's WAL.", flush),
        ("pgstead_member_postgres_info", "The running and the installed version of Postgres; always 1.", versions),
    ];
    all.into_iter().chain(limits).collect()
}

/// Whether the cluster is expected to accept writes. One that takes none on purpose, such as a read-only or deleted cluster, gets no series
/// for writability, so that it raises no alert.
fn is_meant_to_commit(cluster: &ClusterRecord) -> bool {
    cluster.lifecycle == Lifecycle::Active
        && (cluster.creating.is_none() || cluster.is_confirmed())
        && cluster.aside.is_none()
        && (!cluster.serves_only_reads() || cluster.is_sealed_for_upgrade())
        && !cluster.spec.setting("default_transaction_read_only").is_some_and(settings::is_on)
}
