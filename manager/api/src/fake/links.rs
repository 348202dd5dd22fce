//! The links of a fake deployment. They are recorded, and no server is ever reached.

use super::Fake;
use crate::backend::Rejected;
use crate::links::{LinkProgressView, LinkService, LogicalImportBody, LogicalImportView, Verifiable, VerificationView};
use async_trait::async_trait;
use pgstead_types::WallTime;
use pgstead_types::links::{Link, LinkChange};
use pgstead_types::record::Command;

const UNREACHABLE: &str = "a fake node reaches no server";

#[async_trait]
impl LinkService for Fake {
    async fn change_link(&self, change: LinkChange) -> Result<(), Rejected> {
        Ok(self.apply(&Command::Link { at: WallTime::now(), change })?)
    }
    fn progress_of(&self, _: &Link) -> LinkProgressView {
        LinkProgressView::default()
    }
    async fn check_logical_import(&self, _: &LogicalImportBody) -> Result<LogicalImportView, Rejected> {
        Err(Rejected::Conflict { why: UNREACHABLE.into() })
    }
    async fn import_logically(&self, asked: &LogicalImportBody) -> Result<LogicalImportView, Rejected> {
        self.check_logical_import(asked).await
    }
    fn begin_verification(&self, _: Verifiable) -> VerificationView {
        VerificationView { ended: true, error: Some(UNREACHABLE.into()), ..VerificationView::default() }
    }
    fn verification_of(&self, _: &Verifiable) -> Option<VerificationView> {
        None
    }
}
