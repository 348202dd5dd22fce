//! Adapts members after a node's address has changed. Postgres keeps listening on the old address until it is restarted, and a standby
//! keeps connecting to its upstream's old address until it is reconfigured.

use crate::member::context::NodeContext;
use crate::member::instance_config;
use pgstead_replication::guard::StopMode;
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::record::ClusterRecord;
use pgstead_types::{MemberId, Step};
use std::time::Duration;

/// The time limit for a fast shutdown. It is long enough for Postgres to send its remaining WAL to every standby.
const STOP_TIME: Duration = Duration::from_secs(8);

/// Stops a Postgres that listens on this node's previous address. The agent then starts it again. If it was the leader, a failover follows,
/// because it was not reachable at the new address.
pub async fn end_at_old_address(instance: &AnyInstance, host: &str) -> Result<(), InstanceError> {
    let Some(old) = instance.listen_address().filter(|old| old != host) else { return Ok(()) };
    if !instance.runs().await? {
        // Postgres is not running, so there is nothing to stop. The outdated listen address was read from a file that a killed postmaster
        // left behind.
        return Ok(());
    }
    tracing::info!(%old, new = %host, member = %instance.config().incarnation.member, "stops Postgres, which listens at this node's old address");
    end(instance).await
}

/// Stops Postgres with a fast shutdown, and kills its processes if that fails or takes too long.
pub async fn end(instance: &AnyInstance) -> Result<(), InstanceError> {
    match instance.stop(StopMode::Fast, STOP_TIME).await {
        Ok(()) => Ok(()),
        Err(_) => instance.fence().await,
    }
}

/// Points a standby at the new address of its current upstream. Only the agent can order it to follow a different member.
pub async fn follow_to_new_address(
    context: &NodeContext,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    member: MemberId,
) -> Result<(), instance_config::SetupError> {
    let Some((of, host, port)) = instance.upstream_address().await.filter(|(of, ..)| of.epoch == cluster.epoch) else {
        return Ok(());
    };
    let record = context.consensus.record();
    let source = cluster.members.get(&of.source()).and_then(|source| record.nodes.get(&source.node));
    if !cluster.has_stable_roles() || source.is_none_or(|node| node.host == host && cluster.ports.postgres == port) {
        return Ok(());
    }
    let Some(held) = cluster.members.get(&member) else { return Ok(()) };
    let upstream = instance_config::upstream(context, cluster, held, of)?;
    match cluster.head() {
        Some(_) => instance.on_host()?.follow_head(&upstream).await?,
        None => instance.follow(&upstream).await?,
    }
    tracing::info!(cluster = %cluster.spec.name, %member, action = %Step::Follow, "its upstream has a new address");
    Ok(())
}
