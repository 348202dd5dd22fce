//! Finds the clusters that have no backups and should have some.

use pgstead_types::record::{ClusterRecord, Lifecycle, Record};
use pgstead_types::{Finding, FindingCode};

/// The severity is info, so that an upgrade of pgstead sets off no alert.
pub fn backup_findings(record: &Record) -> Vec<Finding> {
    let finding = |cluster: &ClusterRecord| {
        let text = format!(
            "{} has no backups. A wrong DELETE, or the loss of all its hosts, would lose data for good",
            cluster.spec.name
        );
        Finding::info(FindingCode::NoBackups, text).on_cluster(cluster.id)
    };
    record.clusters.values().filter(|cluster| is_exposed(cluster)).map(finding).collect()
}

/// A copy whose data another cluster has too needs no backups, and neither does a cluster on its way out.
fn is_exposed(cluster: &ClusterRecord) -> bool {
    // A rollback and an upgrade make a fork too, which then takes the name of its source.
    let is_fork = cluster.forked.as_ref().is_some_and(|forked| forked.name != cluster.spec.name);
    let is_for_recovery = cluster.restored.as_ref().is_some_and(|restored| restored.recovers.is_some());
    cluster.spec.lacks_backups()
        && cluster.lifecycle == Lifecycle::Active
        && cluster.following.is_none()
        && cluster.aside.is_none()
        && cluster.takes_place.is_none()
        && !(is_fork || is_for_recovery || cluster.is_drill())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::world;

    #[test]
    fn a_repository_an_own_archive_or_the_operators_word_ends_the_finding() {
        let after = |change: fn(&mut ClusterRecord)| is_exposed(&world().recorded(change).record);
        assert!(after(|_| {}));
        assert!(!after(|cluster| cluster.spec.backups_needed = false));
        assert!(!after(|cluster| _ = cluster.spec.repositories.insert("near".into())));
        assert!(!after(|cluster| _ = cluster.spec.settings.insert("archive_command".into(), "keep %p".into())));
    }
}
