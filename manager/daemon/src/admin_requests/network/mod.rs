//! An operator's changes of the network settings.

mod certified;

use super::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::network::NetworkService;
use pgstead_types::WallTime;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::Command;

#[async_trait]
impl NetworkService for NodeBackend {
    async fn change_network(&self, change: NetworkChange) -> Result<u64, Rejected> {
        self.try_begin_format().await;
        self.check_knows_regions("this network feature")?;
        self.propose(Command::Network { at: WallTime::now(), change }).await
    }

    async fn await_certificates(&self) -> Vec<String> {
        self.await_new_names().await
    }

    fn steady_lines(&self) -> std::sync::Arc<pgstead_types::network::lines::Lines> {
        Default::default()
    }
}
