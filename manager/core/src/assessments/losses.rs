//! Reads a cluster's recently lost leaders from the record, and names their causes.

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, EpochReason, LeaderLoss};
use pgstead_types::{Finding, FindingCode};
use std::collections::BTreeMap;

/// The losses within `lost_window`, oldest first.
pub(crate) fn recent<'a>(cluster: &'a ClusterRecord, observed: &Observed, policy: &Policy) -> Vec<&'a LeaderLoss> {
    let is_recent = |loss: &&LeaderLoss| (loss.at..loss.at.plus(policy.lost_window)).contains(&observed.wall);
    cluster.losses.iter().filter(is_recent).collect()
}

/// It stays after the next leader is confirmed, until the losses have left the window.
pub(crate) fn finding(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<Finding> {
    let losses = Some(recent(cluster, observed, policy)).filter(|losses| losses.len() > policy.lost_max)?;
    let mut counts = BTreeMap::<String, usize>::new();
    losses.iter().for_each(|loss| *counts.entry(cause(loss)).or_default() += 1);
    let causes = Vec::from_iter(counts.iter().map(|(cause, count)| format!("{count} because {cause}")));
    let text =
        format!("{} leaders were lost within {} s: {}", losses.len(), policy.lost_window.as_secs(), causes.join("; "));
    Some(Finding::warning(FindingCode::LeadersLostRepeatedly, text).on_cluster(cluster.id))
}

fn cause(loss: &LeaderLoss) -> String {
    let text = match (loss.reason, loss.signal) {
        (_, Some(9)) => "a process of Postgres got signal 9, which the kernel sends when memory runs out",
        (_, Some(signal)) => return format!("a process of Postgres got signal {signal}"),
        _ if loss.was_alive => "the host had paused, which a longer `pgstead patience` would wait out",
        (EpochReason::NodeSilent, _) => "the host was silent",
        (EpochReason::NodeLost, _) => "the host closed its connections",
        (EpochReason::CutFromStandbys, _) => "the standbys could not reach the leader",
        (EpochReason::PostgresHung, _) => "Postgres did not answer",
        (EpochReason::StorageFailed, _) => "the storage took no writes",
        (EpochReason::DataCorruption, _) => "pages had wrong checksums",
        _ => "Postgres ended",
    };
    text.to_string()
}
