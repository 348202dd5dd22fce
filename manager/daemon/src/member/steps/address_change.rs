//! Members after a node's address has changed. Postgres listens where it was started to until its next start, and a standby dials where
//! its upstream was when it was told to follow it.

use crate::member::context::NodeContext;
use crate::member::instance_config;
use pgstead_replication::guard::StopMode;
use pgstead_replication::{Instance, InstanceError};
use pgstead_types::record::ClusterRecord;
use pgstead_types::{MemberId, Step};
use std::time::Duration;

/// Longer than a clean stop takes that sends its log to every standby.
const STOP_TIME: Duration = Duration::from_secs(8);

/// Ends a Postgres that listens at an address which this node had before. The record then has it started anew, and one that led is
/// followed by another leader, since nobody reaches it at the new address.
pub async fn end_at_old_address(instance: &Instance, host: &str) -> Result<(), InstanceError> {
    let Some(old) = instance.listen_address().filter(|old| old != host) else { return Ok(()) };
    if instance.guard_status().await?.is_none_or(|status| status.postmaster.is_none()) {
        // The file of one that was killed.
        return Ok(());
    }
    tracing::info!(%old, new = %host, member = %instance.config().incarnation.member, "stops Postgres, which listens at this node's old address");
    end(instance).await
}

/// Cleanly, if that does not take too long.
pub async fn end(instance: &Instance) -> Result<(), InstanceError> {
    match instance.stop(StopMode::Fast, STOP_TIME).await {
        Ok(()) => Ok(()),
        Err(_) => instance.fence().await,
    }
}

/// Has a standby dial its upstream where that is now. Whom it follows is as it was; the order to follow anybody else is the agent's.
pub async fn follow_to_new_address(
    context: &NodeContext,
    instance: &Instance,
    cluster: &ClusterRecord,
    member: MemberId,
) -> Result<(), instance_config::SetupError> {
    let Some((of, host, port)) = instance.upstream_address().filter(|(of, ..)| of.epoch == cluster.epoch) else {
        return Ok(());
    };
    let record = context.consensus.record();
    let source = cluster.members.get(&of.source()).and_then(|source| record.nodes.get(&source.node));
    if !cluster.is_confirmed() || source.is_none_or(|node| node.host == host && cluster.ports.postgres == port) {
        return Ok(());
    }
    let Some(held) = cluster.members.get(&member) else { return Ok(()) };
    instance.follow(&instance_config::upstream(&record, cluster, held, of)?).await?;
    tracing::info!(cluster = %cluster.spec.name, %member, action = %Step::Follow, "its upstream has a new address");
    Ok(())
}
