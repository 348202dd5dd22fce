//! A fake deployment reaches no source, so it can neither import nor promote.

use super::Fake;
use crate::backend::Rejected;
use crate::imports::{AdoptionBody, GivenBackView, ImportBody, ImportService, ImportView, PromoteBody};
use async_trait::async_trait;
use pgstead_types::record::{Command, SourceChange};
use pgstead_types::{ClusterId, OperationId, WallTime};

fn unreachable_source() -> Rejected {
    Rejected::Conflict { why: "the source cannot be reached".to_string() }
}

#[async_trait]
impl ImportService for Fake {
    async fn check_import(&self, _: &ImportBody) -> Result<ImportView, Rejected> {
        Err(unreachable_source())
    }
    async fn import(&self, _: &ImportBody) -> Result<ImportView, Rejected> {
        Err(unreachable_source())
    }
    async fn check_adoption(&self, _: &AdoptionBody) -> Result<ImportView, Rejected> {
        Err(unreachable_source())
    }
    async fn adopt(&self, _: &AdoptionBody) -> Result<(), Rejected> {
        Err(unreachable_source())
    }
    async fn give_back(&self, _: ClusterId) -> Result<GivenBackView, Rejected> {
        Err(unreachable_source())
    }
    async fn promote(&self, _: ClusterId, _: PromoteBody) -> Result<(OperationId, Vec<String>), Rejected> {
        Err(unreachable_source())
    }
    async fn change_source(&self, cluster: ClusterId, change: SourceChange) -> Result<(), Rejected> {
        Ok(self.apply(&Command::Source { at: WallTime::now(), cluster, change })?)
    }
}
