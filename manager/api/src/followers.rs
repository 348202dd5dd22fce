//! What the node must provide for requests about followers.

use crate::backend_answers::rejected::Rejected;
use async_trait::async_trait;
use pgstead_types::followers::FollowersSeen;
use pgstead_types::handover::DataLoss;
use pgstead_types::record::{ClusterRecord, FollowerChange, ServerSource};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, MemberId, OperationId, Secret};
use std::collections::BTreeMap;

#[async_trait]
pub trait FollowerService: Send + Sync {
    /// Records a follower, and waits for its slots. Returns its certificate and its key.
    async fn add_follower(&self, cluster: ClusterId, name: &str) -> Result<(String, Secret), Rejected>;
    async fn change_followers(&self, cluster: ClusterId, change: FollowerChange) -> Result<(), Rejected>;
    /// The followers' slots on each member that answers.
    async fn observe_followers(&self, cluster: &ClusterRecord) -> BTreeMap<MemberId, FollowersSeen>;
}

/// Moves the writes between deployments.
#[async_trait]
pub trait HandoverService: Send + Sync {
    async fn create_following(
        &self,
        spec: ClusterSpec,
        source: ServerSource,
        owner_password: Secret,
    ) -> Result<(ClusterId, OperationId), Rejected>;
    /// Seals the cluster for the server that streams as this follower.
    async fn demote(&self, cluster: ClusterId, to: &str) -> Result<OperationId, Rejected>;
    /// Makes an existing cluster a standby cluster of `source`.
    async fn follow(&self, cluster: ClusterId, source: ServerSource, loss: DataLoss) -> Result<(), Rejected>;
}
