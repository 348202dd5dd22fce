//! What the API asks of its node about lines, names, addresses, edges and the mesh.

use crate::backend_answers::rejected::Rejected;
use async_trait::async_trait;
use pgstead_types::network::settings::NetworkChange;

#[async_trait]
pub trait NetworkService: Send + Sync {
    /// Records the change, and returns the record's revision. It is refused while a host runs an older build.
    async fn change_network(&self, change: NetworkChange) -> Result<u64, Rejected>;

    /// Waits until gateways and members present certificates with the names that are recorded now. Call it after a change that adds one.
    /// Returns the names of the nodes that have not confirmed this: unreachable ones at once, others after 10 s.
    async fn await_certificates(&self) -> Vec<String>;

    /// The lines as this node's gateway knows them. It sends no ping.
    fn steady_lines(&self) -> std::sync::Arc<pgstead_types::network::lines::Lines>;
}
