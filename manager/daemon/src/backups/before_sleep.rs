//! Checks that the repositories can restore a cluster's last commit before it sleeps. No backup task runs during the sleep.

use super::peer_requests::Call;
use super::state::Backups;
use pgstead_replication::AnyInstance;
use pgstead_types::record::ClusterRecord;
use pgstead_types::sleep::AwakeReason;
use pgstead_types::{ClusterId, Lsn, RepositoryId};
use std::collections::BTreeMap;

impl Backups {
    /// On the leader's node: the reason for which the cluster's backups need it awake. A failure must stay visible, and be retried.
    pub fn awake_reason(&self, cluster: &ClusterRecord) -> Option<AwakeReason> {
        cluster.spec.repositories.iter().find_map(|name| {
            let Ok(running) = self.running(cluster.id, name.clone()) else { return Some(AwakeReason::WalUnsent) };
            let keeper = &running.keeper;
            if keeper.turn.try_lock().is_err() {
                return Some(AwakeReason::Backup);
            }
            let (wal, summary) = (keeper.wal.borrow().clone(), keeper.summary.borrow().clone());
            let is_restorable = summary.current.is_some_and(|end| end > wal.skipped);
            (!is_restorable || wal.failure.is_some() || summary.backup_failure.is_some())
                .then_some(AwakeReason::WalUnsent)
        })
    }

    /// On the leader's node: waits until every repository has all flushed WAL.
    pub async fn flush_all(&self, cluster: &ClusterRecord) -> anyhow::Result<()> {
        for name in &cluster.spec.repositories {
            self.running(cluster.id, name.clone())?.keeper.flush().await?;
        }
        Ok(())
    }

    /// Advances the member's slots to what the repositories have. The regular advance may not come once in a short waking time.
    pub async fn release_sent_wal(&self, cluster: ClusterId, instance: &AnyInstance) -> anyhow::Result<()> {
        if self.nodes.cluster(cluster)?.spec.repositories.is_empty() {
            return Ok(());
        }
        let sent: BTreeMap<RepositoryId, Lsn> = self.nodes.ask_leader(cluster, &Call::Sent(cluster)).await?;
        for (repository, sent) in sent {
            instance.ensure_repository_slot(repository, sent).await?;
        }
        Ok(())
    }
}
