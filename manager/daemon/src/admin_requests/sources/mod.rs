//! Imports and promotions: the operator's requests, and the questions to a source.

mod adoption;
mod import;
pub mod promote;
mod repository_state;
pub mod running;
mod source_state;

use super::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::imports::{AdoptionBody, GivenBackView, ImportBody, ImportService, ImportView, PromoteBody};
use pgstead_types::record::{Command, MOVING, SourceChange};
use pgstead_types::{ClusterId, OperationId, WallTime};

#[async_trait]
impl ImportService for NodeBackend {
    async fn check_import(&self, asked: &ImportBody) -> Result<ImportView, Rejected> {
        Ok(self.examine_import(asked, None).await?.view())
    }
    async fn import(&self, asked: &ImportBody) -> Result<ImportView, Rejected> {
        let exists = || self.consensus.record().has_name(&asked.spec.name);
        let existed = exists();
        match self.begin_physical_import(asked, None).await {
            // An interrupted request goes on, and may have been recorded during the checks of its repetition.
            Err(_) if !existed && exists() => self.begin_physical_import(asked, None).await,
            answer => answer,
        }
    }
    async fn check_adoption(&self, asked: &AdoptionBody) -> Result<ImportView, Rejected> {
        self.examine_adoption(asked).await
    }
    async fn adopt(&self, asked: &AdoptionBody) -> Result<(), Rejected> {
        self.add_adopted_member(asked).await
    }
    async fn give_back(&self, cluster: ClusterId) -> Result<GivenBackView, Rejected> {
        self.stop_for_former_servers(cluster).await
    }
    async fn promote(&self, cluster: ClusterId, asked: PromoteBody) -> Result<(OperationId, Vec<String>), Rejected> {
        self.request_promotion(cluster, asked).await
    }
    async fn change_source(&self, cluster: ClusterId, change: SourceChange) -> Result<(), Rejected> {
        self.ensure_format(MOVING, "a standby cluster").await?;
        self.propose(Command::Source { at: WallTime::now(), cluster, change }).await.map(drop)
    }
}
