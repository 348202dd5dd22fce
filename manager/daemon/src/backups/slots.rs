//! Every member keeps the WAL that a repository lacks, so that any of them can send it after a failover.

use super::calls::Call;
use super::state::Backups;
use pgstead_types::{ClusterId, Lsn, MemberId, RepositoryId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// So much more WAL is kept than needed.
const ADVANCE_EVERY: Duration = Duration::from_secs(5);

/// Ends when the member has no slot and is to have none.
pub async fn run(backups: Backups, cluster: ClusterId, member: MemberId, repositories: BTreeSet<RepositoryId>) {
    let mut sent = BTreeMap::<RepositoryId, Lsn>::new();
    loop {
        let tend = async {
            let instance = backups.instances.get(member).map_err(anyhow::Error::msg)?;
            instance.drop_repository_slots(&repositories).await?;
            for id in &repositories {
                instance.ensure_repository_slot(*id, sent.get(id).copied().unwrap_or_default()).await?;
            }
            anyhow::Ok(())
        };
        match tend.await {
            Ok(()) if repositories.is_empty() => return,
            Ok(()) => {}
            Err(error) => tracing::debug!(%cluster, %member, "cannot tend the slots of repositories: {error:#}"),
        }
        tokio::time::sleep(ADVANCE_EVERY).await;
        if !repositories.is_empty() {
            sent = backups.nodes.ask_leader(cluster, &Call::Sent(cluster)).await.unwrap_or_default();
        }
    }
}
