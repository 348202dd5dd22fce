//! What the API asks of its node about lines, names, addresses, edges and the mesh.

use crate::backend_answers::rejected::Rejected;
use async_trait::async_trait;
use pgstead_types::network::settings::NetworkChange;

#[async_trait]
pub trait NetworkService: Send + Sync {
    /// Records the change, and returns the record's revision. It is refused while a host runs an older build.
    async fn change_network(&self, change: NetworkChange) -> Result<u64, Rejected>;
}
