//! Collects the sessions of a cluster from the gateways of all nodes, and ends or cancels one of them.

use super::node_backend::NodeBackend;
use crate::gateway::sessions::{NodeSessions, any_found};
use crate::network::calls::{Answer, Call};
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::sessions::{GatewaySessions, SessionService};
use pgstead_types::{ClusterId, MemberId, NodeId};
use std::time::Duration;

/// Longer than a node waits for its gateway. One silent host must not hide the sessions of the others.
const NODE_TIME_MAX: Duration = Duration::from_secs(6);

pub const LIST: Call<(), NodeSessions> = Call::new("/internal/clusters/{cluster}/sessions", NODE_TIME_MAX);
pub const END: Call<(), Result<bool, String>> =
    Call::new("/internal/clusters/{cluster}/sessions/{session}/end", NODE_TIME_MAX);
pub const CANCEL: Call<(), Result<bool, String>> =
    Call::new("/internal/clusters/{cluster}/backends/{member}/{pid}/cancel", NODE_TIME_MAX);

impl NodeBackend {
    async fn ask_gateway<A: Answer>(&self, node: NodeId, call: Call<(), A>) -> Result<A, Rejected> {
        let why = "its host runs an earlier version of pgstead, and sessions end at a switchover until every host is upgraded";
        self.ask_node(node, call, &()).await?.ok_or_else(|| Rejected::Conflict { why: why.into() })
    }

    async fn sessions_at(&self, node: NodeId, cluster: ClusterId) -> NodeSessions {
        if node == self.consensus.node() {
            return self.gateway.list_sessions(cluster).await;
        }
        let why = match self.ask_gateway(node, LIST.of(cluster)).await {
            Ok(sessions) => return sessions,
            Err(Rejected::Unknown { why } | Rejected::Unreachable { why, .. }) => why,
            Err(other) => other.to_string(),
        };
        NodeSessions { incomplete: Some(why), ..NodeSessions::default() }
    }

    async fn cancel_at(&self, node: NodeId, cluster: ClusterId, member: MemberId, pid: u32) -> Result<bool, String> {
        if node == self.consensus.node() {
            return self.gateway.cancel_backend(cluster, member, pid).await;
        }
        match self.ask_gateway(node, CANCEL.of(cluster).of(member).of(pid)).await {
            Ok(found) => found,
            Err(Rejected::Unknown { why } | Rejected::Unreachable { why, .. }) => Err(why),
            Err(Rejected::Conflict { .. }) => Err("a host runs an earlier version of pgstead".to_string()),
            Err(other) => Err(other.to_string()),
        }
    }

    /// Lets the gateway that has the session of this backend cancel its statement. Returns whether a gateway has it.
    pub(super) async fn cancel_at_gateway(&self, member: MemberId, pid: u32) -> Result<bool, String> {
        let record = self.consensus.record();
        let cluster = record.cluster_of_member(member).filter(|cluster| cluster.members.contains_key(&member));
        let Some(cluster) = cluster.map(|cluster| cluster.id) else { return Ok(false) };
        let nodes = record.serving_nodes(cluster).into_iter();
        let asking = Vec::from_iter(nodes.map(|node| self.cancel_at(node, cluster, member, pid)));
        any_found(asking).await
    }
}

#[async_trait]
impl SessionService for NodeBackend {
    async fn list_sessions(&self, cluster: ClusterId) -> GatewaySessions {
        let record = self.consensus.record();
        let nodes: Vec<NodeId> = record.serving_nodes(cluster).into_iter().collect();
        let answers = futures::future::join_all(nodes.iter().map(|node| self.sessions_at(*node, cluster))).await;
        let mut all = GatewaySessions::default();
        for (node, NodeSessions { page, incomplete }) in nodes.into_iter().zip(answers) {
            all.listed.extend(page.sessions.into_iter().map(|seen| (node, seen)));
            all.left_out = all.left_out.saturating_add(page.left_out);
            all.incomplete.extend(incomplete.map(|why| (node, why)));
        }
        all
    }

    async fn end_session(&self, cluster: ClusterId, node: NodeId, id: u32) -> Result<bool, Rejected> {
        if node == self.consensus.node() {
            return self.gateway.end_session(cluster, id).await.map_err(|why| Rejected::Unknown { why });
        }
        self.ask_gateway(node, END.of(cluster).of(id)).await?.map_err(|why| Rejected::Unknown { why })
    }
}
