//! Creates and drops, on the leader's node, the login with which a table recovery loads its objects.

use super::peer_requests::Nodes;
use crate::error_chain::chain;
use crate::member_state::instances::Instances;
use crate::network::calls::{Call, Declined};
use crate::network::peers::PeerAddress;
use anyhow::Context;
use pgstead_replication::link::Carrier;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::{ClusterId, OperationId, Secret};
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const MATCH: Call<Recovery, Login> = Call::new("/internal/table-recovery/login", Duration::from_secs(60));

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Recovery {
    pub cluster: ClusterId,
    pub operation: OperationId,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Login {
    Created,
    Dropped,
}

/// The password comes from the copy's key, which no rotation of the running cluster's secrets changes.
pub fn of_copy(copy: &ClusterRecord, operation: OperationId) -> Carrier {
    Carrier::new(operation, &copy.secrets.ca_key_pem)
}

impl Recovery {
    /// The temporary copy, while this recovery runs.
    pub fn copy(self, record: &Record) -> Option<&ClusterRecord> {
        let running = record.clusters.get(&self.cluster)?.running_recovery()?;
        record.clusters.get(&running.copy).filter(|_| running.asked.operation == self.operation)
    }

    /// Fails if the leader's node has done something else, because its record is older or newer.
    pub async fn ensure(self, nodes: &Nodes, wanted: Login) -> anyhow::Result<()> {
        let leader = nodes.cluster(self.cluster)?.leader().context("the cluster has no leader now")?.node;
        let to = nodes.consensus.record().nodes.get(&leader).map(PeerAddress::from).context("the node was removed")?;
        let done = nodes.peers.ask(&to, MATCH, &self).await?;
        anyhow::ensure!(done == wanted, "the leader's node has another state of the recovery");
        Ok(())
    }
}

/// Creates or drops the Postgres role that loads a table recovery. This node's record decides which, not the requesting node.
pub async fn answer(nodes: Nodes, instances: Instances, asked: Recovery) -> Result<Login, Declined> {
    let work = async move {
        let record = nodes.consensus.record();
        let cluster = record.clusters.get(&asked.cluster);
        let recovery = cluster.and_then(|cluster| cluster.planned.recovery.as_ref());
        recovery.filter(|held| held.asked.operation == asked.operation).ok_or("this node knows no such recovery")?;
        let leader = cluster.and_then(ClusterRecord::leader).ok_or("the cluster has no leader now")?;
        let config = instances.get(leader.id)?.config();
        if let Some(copy) = asked.copy(&record) {
            let admitted = of_copy(copy, asked.operation).admit(&config).await;
            // The recovery may have ended meanwhile, and its login may have been dropped before it was created.
            if asked.copy(&nodes.consensus.record()).is_some() {
                return admitted.map(|()| Login::Created).map_err(|error| chain(&error));
            }
        }
        let dismissed = Carrier::new(asked.operation, &Secret::default()).dismiss(&config).await;
        dismissed.map(|()| Login::Dropped).map_err(|error| chain(&error))
    };
    // A cancel closes the caller's connection, which must not stop the work between its two looks at the record.
    tokio::spawn(work).await.map_err(Declined::unavailable)?.map_err(Declined::from)
}
