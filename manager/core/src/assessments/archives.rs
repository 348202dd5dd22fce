//! The state of the clusters' archives, as their leaders have reported it.

use crate::observed::Observed;
use pgstead_types::Tick;
use pgstead_types::backups::ArchiveSeen;
use pgstead_types::record::Record;

/// Returns the current leaders' reports about their archives. The age of each report is added to its WAL age.
pub fn reported_archives(record: &Record, observed: &Observed, now: Tick) -> Vec<ArchiveSeen> {
    let all = observed.nodes.values().flat_map(|node| {
        let silent_ms = now.since(node.reported_at).as_millis() as u64;
        node.report
            .backups
            .archives
            .iter()
            .map(move |seen| ArchiveSeen { wal_age_ms: seen.wal_age_ms + silent_ms, ..seen.clone() })
    });
    all.filter(|seen| record.clusters.get(&seen.cluster).is_some_and(|cluster| cluster.epoch == seen.epoch)).collect()
}
