//! What the API asks of its node about lines, names, addresses, edges and the mesh.

use crate::backend_answers::rejected::Rejected;
use async_trait::async_trait;
use pgstead_types::network::mesh::{MeshState, StateAsked};
use pgstead_types::network::settings::NetworkChange;

/// The lines that one node knows of, with the hosts at their ends.
#[derive(Clone, Debug, Default)]
pub struct MeasuredLines {
    pub directory: pgstead_types::network::directory::Directory,
    pub matrix: pgstead_types::network::lines::LineMatrix,
    pub findings: Vec<pgstead_types::Finding>,
}

#[async_trait]
pub trait NetworkService: Send + Sync {
    /// Records the change, and returns the record's revision. It is refused while a host runs an older build.
    async fn change_network(&self, change: NetworkChange) -> Result<u64, Rejected>;

    /// What each node knows of its tunnels. A node that does not answer is missing.
    async fn mesh_states(&self, asked: StateAsked) -> std::collections::BTreeMap<pgstead_types::NodeId, MeshState>;

    /// Waits until gateways and members present certificates with the names that are recorded now. Call it after a change that adds one.
    /// Returns the names of the nodes that have not confirmed this: unreachable ones at once, others after 10 s.
    async fn await_certificates(&self) -> Vec<String>;

    /// The lines as this node's gateway knows them. It sends no ping.
    fn steady_lines(&self) -> std::sync::Arc<pgstead_types::network::lines::Lines>;

    /// The lines as far as they are measured anyway. It sends no ping, and makes no findings.
    fn known_lines(&self) -> MeasuredLines;

    /// Starts the pings if they do not run, and waits up to 3 s for their first results.
    async fn measure_lines(&self) -> MeasuredLines;

    /// A peer that reaches the controller, while this node does not.
    fn relay_to_controller(&self) -> Option<pgstead_types::NodeId>;

    /// Waits up to `limit` for another controller than `former`, and returns whether there is a controller then. Returns false at once
    /// if this node already knows that it can reach none.
    async fn await_next_controller(&self, former: Option<pgstead_types::NodeId>, limit: std::time::Duration) -> bool;

    /// Makes a join token that admits only an edge.
    async fn create_edge_token(
        &self,
        ttl: std::time::Duration,
        by: pgstead_types::AccessTokenId,
    ) -> Result<crate::backend_answers::join_token::NewJoinToken, Rejected>;

    /// Makes a join token that admits only a witness.
    async fn create_witness_token(
        &self,
        ttl: std::time::Duration,
        by: pgstead_types::AccessTokenId,
    ) -> Result<crate::backend_answers::join_token::NewJoinToken, Rejected>;

    /// The edge's last ping at this node.
    fn observe_edge(&self, edge: pgstead_types::NodeId) -> Option<pgstead_types::network::edges::EdgeSeen>;
}
