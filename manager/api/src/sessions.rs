//! The node's part in listing and ending the sessions at all gateways.

use crate::backend_answers::rejected::Rejected;
use async_trait::async_trait;
use pgstead_types::routes::session_list::SessionSeen;
use pgstead_types::{ClusterId, NodeId};
use std::collections::BTreeMap;

/// The sessions of one cluster at the gateways of all nodes.
#[derive(Clone, Debug, Default)]
pub struct GatewaySessions {
    pub listed: Vec<(NodeId, SessionSeen)>,
    /// The number of sessions that the nodes left out of their lists.
    pub left_out: usize,
    /// The nodes whose sessions may be missing, with the reason.
    pub incomplete: BTreeMap<NodeId, String>,
}

#[async_trait]
pub trait SessionService: Send + Sync {
    /// Asks every node, within a deadline. Gateways probe the idle sessions for this.
    async fn list_sessions(&self, cluster: ClusterId) -> GatewaySessions;
    /// Returns whether the node's gateway had this session of the cluster.
    async fn end_session(&self, cluster: ClusterId, node: NodeId, id: u32) -> Result<bool, Rejected>;
}
