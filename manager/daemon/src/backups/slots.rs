//! Keeps a replication slot for each repository on every member, so that any member can send the unsent WAL after a failover.

use super::peer_requests::Call;
use super::state::Backups;
use pgstead_replication::InstanceError;
use pgstead_types::{ClusterId, Finding, FindingCode, Lsn, MemberId, RepositoryId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often the repositories' slots are advanced. Members keep up to this much more WAL than needed.
const ADVANCE_EVERY: Duration = Duration::from_secs(5);

/// Creates, advances and drops a member's slots for repositories. Returns when the member has no such slot and needs none.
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
        let tended = tend.await;
        let finding =
            tended.as_ref().err().and_then(refusal).map(|finding| finding.on_cluster(cluster).on_member(member));
        backups.slot_findings.send_modify(|all| {
            all.remove(&member);
            all.extend(finding.map(|finding| (member, finding)));
        });
        match tended {
            Ok(()) if repositories.is_empty() => return,
            Ok(()) => {}
            Err(error) => tracing::debug!(%cluster, %member, "cannot maintain the repositories' slots: {error:#}"),
        }
        tokio::time::sleep(ADVANCE_EVERY).await;
        if !repositories.is_empty() {
            sent = backups.nodes.ask_leader(cluster, &Call::Sent(cluster)).await.unwrap_or_default();
        }
    }
}

/// Returns a finding only if `max_replication_slots` is exhausted. A Postgres that is down or slow has other findings.
fn refusal(error: &anyhow::Error) -> Option<Finding> {
    const LIMIT_EXCEEDED: &str = "53400";
    let state = error.downcast_ref::<InstanceError>()?.sql_state()?;
    let text = "all replication slots of this member are in use, so it keeps no WAL for a repository, and the backups may get a gap. Drop a slot that is not needed";
    (state == LIMIT_EXCEEDED).then(|| Finding::warning(FindingCode::RepositorySlotMissing, text))
}
