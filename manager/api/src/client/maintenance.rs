//! The client's calls for work on one member and on a host, and its dry runs of a restart, a drain and rebalancing.

use super::answer::parse;
use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::view::{AcceptedView, ActionCheckView, DrainCheckView, RebalanceView, RestartCheckView};
use http::Method;
use pgstead_types::record::MemberAction;

fn of_member(cluster: &str, member: &str, rest: &str) -> String {
    format!("/v1/clusters/{}/members/{}/{rest}", encode(cluster), encode(member))
}

impl Client {
    pub async fn act_on_member(
        &self,
        cluster: &str,
        member: &str,
        action: MemberAction,
    ) -> Result<AcceptedView, ClientError> {
        let path = of_member(cluster, member, action.as_str());
        parse(self.answer(Ask { method: Method::POST, ..Ask::get(&path) }).await?)
    }

    pub async fn check_member_action(
        &self,
        cluster: &str,
        member: &str,
        action: MemberAction,
    ) -> Result<ActionCheckView, ClientError> {
        self.get(&of_member(cluster, member, &format!("check?action={}", action.as_str()))).await
    }

    pub async fn cancel_member_operation(&self, cluster: &str, member: &str) -> Result<AcceptedView, ClientError> {
        let path = of_member(cluster, member, "operation");
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }

    pub async fn begin_maintenance(&self, node: &str) -> Result<(), ClientError> {
        self.change_maintenance(Method::PUT, node, "").await
    }

    pub async fn finish_maintenance(&self, node: &str) -> Result<(), ClientError> {
        self.change_maintenance(Method::POST, node, "/done").await
    }

    pub async fn cancel_maintenance(&self, node: &str) -> Result<(), ClientError> {
        self.change_maintenance(Method::DELETE, node, "").await
    }

    async fn change_maintenance(&self, method: Method, node: &str, rest: &str) -> Result<(), ClientError> {
        let path = format!("/v1/nodes/{}/maintenance{rest}", encode(node));
        self.answer(Ask { method, ..Ask::get(&path) }).await.map(drop)
    }

    pub async fn check_maintenance(&self, node: &str) -> Result<ActionCheckView, ClientError> {
        self.get(&format!("/v1/nodes/{}/maintenance/check", encode(node))).await
    }

    pub async fn check_restart(&self, cluster: &str) -> Result<RestartCheckView, ClientError> {
        self.get(&format!("/v1/clusters/{}/restart/check", encode(cluster))).await
    }

    pub async fn plan_rebalance(&self) -> Result<RebalanceView, ClientError> {
        self.get("/v1/rebalance").await
    }

    pub async fn check_drain(&self, node: &str) -> Result<DrainCheckView, ClientError> {
        self.get(&format!("/v1/nodes/{}/drain/check", encode(node))).await
    }
}
