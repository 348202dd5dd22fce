//! The client's calls about the queries and statements of a member. Without a member they are about the leader.

use super::{Client, ClientError};
use crate::percent::encode;
use crate::routes::queries::CancelParams;
use crate::view::{CancelCheckView, ChangedView, QueriesView, StatementsView};

fn of_member(cluster: &str, resource: &str, member: Option<&str>) -> String {
    let member = member.map(|member| format!("?member={}", encode(member))).unwrap_or_default();
    format!("/v1/clusters/{}/{resource}{member}", encode(cluster))
}

fn of_query(cluster: &str, pid: u32, suffix: &str, params: &CancelParams) -> String {
    let given = [("started", &params.started), ("query_started", &params.query_started), ("member", &params.member)];
    let given = given.into_iter().filter_map(|(name, value)| Some(format!("&{name}={}", encode(value.as_ref()?))));
    format!("/v1/clusters/{}/queries/{pid}{suffix}?end={}{}", encode(cluster), params.end, String::from_iter(given))
}

impl Client {
    pub async fn queries(&self, cluster: &str, member: Option<&str>) -> Result<QueriesView, ClientError> {
        self.get(&of_member(cluster, "queries", member)).await
    }

    pub async fn statements(&self, cluster: &str, member: Option<&str>) -> Result<StatementsView, ClientError> {
        self.get(&of_member(cluster, "statements", member)).await
    }

    pub async fn check_cancel(
        &self,
        cluster: &str,
        pid: u32,
        params: &CancelParams,
    ) -> Result<CancelCheckView, ClientError> {
        self.get(&of_query(cluster, pid, "/check", params)).await
    }

    pub async fn cancel_query(
        &self,
        cluster: &str,
        pid: u32,
        params: &CancelParams,
    ) -> Result<ChangedView, ClientError> {
        self.drop(&of_query(cluster, pid, "", params)).await
    }
}
