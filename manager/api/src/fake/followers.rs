//! The followers of a fake deployment. They are recorded, and never connect.

use super::Fake;
use crate::backend::Rejected;
use crate::followers::{FollowerService, HandoverService};
use async_trait::async_trait;
use pgstead_types::followers::FollowersSeen;
use pgstead_types::handover::DataLoss;
use pgstead_types::record::{ClusterRecord, Command, FollowerChange, ServerSource};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{ClusterId, MemberId, OperationId, Secret, WallTime};
use std::collections::BTreeMap;

#[async_trait]
impl FollowerService for Fake {
    async fn add_follower(&self, cluster: ClusterId, name: &str) -> Result<(String, Secret), Rejected> {
        let change = FollowerChange::Add { name: name.to_string(), certificate_pem: "certificate".into() };
        self.change_followers(cluster, change).await?;
        Ok(("certificate".into(), Secret::new("key")))
    }

    async fn change_followers(&self, cluster: ClusterId, change: FollowerChange) -> Result<(), Rejected> {
        self.apply(&Command::BeginMoving { at: WallTime(0) })?;
        Ok(self.apply(&Command::Follower { at: WallTime::now(), cluster, change })?)
    }

    async fn observe_followers(&self, cluster: &ClusterRecord) -> BTreeMap<MemberId, FollowersSeen> {
        cluster.members.keys().map(|member| (*member, FollowersSeen::default())).collect()
    }
}

fn alone<T>() -> Result<T, Rejected> {
    Err(Rejected::Conflict { why: "a fake deployment reaches no other deployment".into() })
}

#[async_trait]
impl HandoverService for Fake {
    async fn create_following(
        &self,
        _: ClusterSpec,
        _: ServerSource,
        _: Secret,
    ) -> Result<(ClusterId, OperationId), Rejected> {
        alone()
    }
    async fn demote(&self, _: ClusterId, _: &str) -> Result<OperationId, Rejected> {
        alone()
    }
    async fn follow(&self, _: ClusterId, _: ServerSource, _: DataLoss) -> Result<(), Rejected> {
        alone()
    }
}
