//! Adds, lists and removes followers.

use super::node_backend::{NODES_AGAIN, NodeBackend, internal};
use crate::member::followers;
use crate::pki;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::followers::FollowerService;
use pgstead_types::followers::{FollowersSeen, slot_of};
use pgstead_types::record::{ClusterRecord, Command, FollowerChange, MOVING};
use pgstead_types::{ClusterId, MemberId, Secret, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

/// The key is shown only once, so the answer must not wait for a slow member until the client gives up.
const READY_TIME_MAX: Duration = Duration::from_secs(15);

#[async_trait]
impl FollowerService for NodeBackend {
    async fn add_follower(&self, id: ClusterId, name: &str) -> Result<(String, Secret), Rejected> {
        self.await_first_reports().await;
        self.check_gateways_know(MOVING, "a follower")?;
        let pair = pki::follower::make(name).map_err(internal)?;
        self.change_followers(
            id,
            FollowerChange::Add { name: name.to_string(), certificate_pem: pair.cert_pem.clone() },
        )
        .await?;
        let (cluster, slot) = (self.cluster(id)?, slot_of(name));
        // A standby cluster cannot create the role before its promotion.
        let is_ready = |seen: &FollowersSeen| {
            (seen.has_role || !cluster.is_confirmed()) && seen.slots.iter().any(|held| held.name == slot)
        };
        let ready = async {
            while !self.observe_followers(&cluster).await.values().all(is_ready) {
                tokio::time::sleep(NODES_AGAIN).await;
            }
        };
        let _ = tokio::time::timeout(READY_TIME_MAX, ready).await;
        Ok((pair.cert_pem, pair.key_pem))
    }

    async fn change_followers(&self, cluster: ClusterId, change: FollowerChange) -> Result<(), Rejected> {
        self.ensure_format(MOVING, "a follower").await?;
        self.propose(Command::Follower { at: WallTime::now(), cluster, change }).await.map(drop)
    }

    async fn observe_followers(&self, cluster: &ClusterRecord) -> BTreeMap<MemberId, FollowersSeen> {
        followers::observe(&self.peers, &self.consensus.record(), cluster).await
    }
}
