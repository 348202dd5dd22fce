//! Rolls a cluster back to a snapshot: a fork of the snapshot is created and then replaces the cluster.
//! The record says which cluster the fork replaces, and a chore carries out the replacement.

use super::forking::Becomes;
use super::node_backend::NodeBackend;
use pgstead_api::backend::{Accepted, ForkAsked, ForkOf, Rejected, RollBackAsked};
use pgstead_types::record::{CANCELLED, ClusterChange, Record};
use pgstead_types::{ClusterId, OperationId, WallTime};
use std::time::Duration;
use uuid::Uuid;

/// A rollback to a snapshot that expires within this time is refused, because the snapshot's node may remove it before learning of the
/// rollback.
const EXPIRES_SOON: Duration = Duration::from_secs(60);

impl NodeBackend {
    pub(crate) async fn begin_rollback(&self, cluster: ClusterId, asked: RollBackAsked) -> Result<Accepted, Rejected> {
        let (record, held) = (self.consensus.record(), self.cluster(cluster)?);
        let name = &held.spec.name;
        let operation = OperationId::from_uuid(Uuid::now_v7());
        match asked {
            RollBackAsked::To { node, snapshot, keep_as } => {
                // Refuse to roll back to a snapshot that expires soon, because its node may remove it before the rollback uses it.
                let soon = WallTime::now().plus(EXPIRES_SOON);
                if let Some(expires) = snapshot.expires.filter(|expires| *expires < soon) {
                    return Err(Rejected::Conflict {
                        why: format!(
                            "that snapshot expires at {expires}, too soon to roll back to it; choose another one"
                        ),
                    });
                }
                let fork = ForkAsked {
                    id: None,
                    name: free_name(&record, name, "rollback")?,
                    members: held.spec.members,
                    of: ForkOf::Snapshot(node, snapshot),
                    keeps_passwords: true,
                    // A rollback keeps Postgres' system identifier, so that consumers of logical slots can continue on the new cluster as
                    // after a switchover.
                    renumbered: false,
                    at: None,
                };
                let kept_as = keep_as.map_or_else(|| free_name(&record, name, "kept"), Ok)?;
                self.make_fork(cluster, fork, Becomes::Source { operation, kept_as }).await?;
                Ok(Accepted { operation, cluster })
            }
            RollBackAsked::Undo { keep_as } => {
                let Some(aside) = record.kept_aside_by(cluster) else {
                    return Err(Rejected::Conflict {
                        why: format!(
                            "nothing is kept aside that {name} has taken the place of; there is nothing to undo"
                        ),
                    });
                };
                let kept_as = keep_as.map_or_else(|| free_name(&record, name, "undone"), Ok)?;
                self.change(aside.id, None, ClusterChange::TakeBackPlace { operation, kept_as }).await?;
                Ok(Accepted { operation, cluster: aside.id })
            }
        }
    }

    pub(crate) async fn take_back_rollback(&self, cluster: ClusterId) -> Result<Accepted, Rejected> {
        let (record, held) = (self.consensus.record(), self.cluster(cluster)?);
        let Some((taker, place)) = record.pending_rollback_of(cluster) else {
            let name = &held.spec.name;
            let undo = match record.kept_aside_by(cluster) {
                Some(_) => format!("; the last one is done, and `pgstead cluster rollback {name} --undo` undoes it"),
                None => String::new(),
            };
            return Err(Rejected::Conflict { why: format!("no rollback of {name} is under way{undo}") });
        };
        let operation = place.operation;
        pgstead_api::audit::context::will_accept(operation, cluster);
        self.change(taker.id, None, record.rollback_abandonment(taker, operation, CANCELLED.to_string())).await?;
        Ok(Accepted { operation, cluster })
    }
}

pub(crate) fn free_name(record: &Record, of: &str, what: &str) -> Result<String, Rejected> {
    Ok(record.free_name(of, what)?)
}
