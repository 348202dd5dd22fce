//! The client's calls for followers.

use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::view::{
    AcceptedView, AddFollower, CreateStandbyCluster, DemoteCluster, FollowSource, FollowerCredentials, FollowerView,
};
use http::Method;

impl Client {
    pub async fn followers(&self, cluster: &str) -> Result<Vec<FollowerView>, ClientError> {
        self.get(&format!("/v1/clusters/{}/followers", encode(cluster))).await
    }
    pub async fn add_follower(&self, cluster: &str, name: &str) -> Result<FollowerCredentials, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/followers", encode(cluster)), &AddFollower { name: name.into() }).await
    }
    pub async fn create_standby_cluster(&self, body: &CreateStandbyCluster) -> Result<AcceptedView, ClientError> {
        self.post_slow("/v1/standby-clusters", body).await
    }
    pub async fn demote_cluster(&self, cluster: &str, to: &str) -> Result<AcceptedView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/demote", encode(cluster)), &DemoteCluster { to: to.into() }).await
    }
    pub async fn follow_source(
        &self,
        cluster: &str,
        body: &FollowSource,
    ) -> Result<crate::view::ClusterRef, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/follow", encode(cluster)), body).await
    }
    pub async fn remove_follower(&self, cluster: &str, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/clusters/{}/followers/{}", encode(cluster), encode(name));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
}
