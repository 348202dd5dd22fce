//! Answers the API's requests about links.

use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::links::{
    LinkProgressView, LinkService, LogicalImportBody, LogicalImportView, Verifiable, VerificationView,
};
use pgstead_replication::link::check_source_is_closed;
use pgstead_types::links::{Link, LinkChange, LinkState};
use pgstead_types::record::{Command, MOVING};
use pgstead_types::{Tick, WallTime};
use std::time::Duration;

#[async_trait]
impl LinkService for NodeBackend {
    async fn change_link(&self, change: LinkChange) -> Result<(), Rejected> {
        self.ensure_format(MOVING, "a link").await?;
        if let LinkChange::ForcePromote { id } = change
            && let Some(link) = self.consensus.record().links.get(&id)
        {
            check_source_is_closed(link).await.map_err(|error| Rejected::Conflict { why: error.to_string() })?;
        }
        self.propose(Command::Link { at: WallTime::now(), change }).await.map(drop)
    }

    fn progress_of(&self, link: &Link) -> LinkProgressView {
        let (status, now) = (self.links.status_of(link.id), Tick::now());
        let seen = status.seen.as_ref().filter(|_| link.streams);
        let copy = seen.filter(|_| link.state == LinkState::Copying);
        let ms = |time: Duration| u64::try_from(time.as_millis()).ok();
        LinkProgressView {
            tables: seen.map(|seen| seen.tables),
            tables_ready: seen.map(|seen| seen.tables_ready),
            size_bytes: copy.map(|seen| seen.size.0),
            copied_bytes: copy.map(|seen| seen.copied.0),
            left_ms: copy.and(status.time_left(now)).and_then(ms),
            lag_bytes: seen.map(|seen| seen.lag.0),
            pause_ms: status.pause.and_then(ms),
            unfenced: status.seen.as_ref().filter(|_| link.purpose.moves()).map(|seen| seen.unfenced.clone()),
            problem: status.problem(now).map(str::to_string),
            differences: seen.map(|seen| seen.differences.iter().take(100).cloned().collect()).unwrap_or_default(),
        }
    }

    async fn check_logical_import(&self, asked: &LogicalImportBody) -> Result<LogicalImportView, Rejected> {
        Ok(self.plan_logical_import(asked).await?.0)
    }

    async fn import_logically(&self, asked: &LogicalImportBody) -> Result<LogicalImportView, Rejected> {
        let (view, command) = self.plan_logical_import(asked).await?;
        if let Some(first) = view.obstacles.first() {
            let why = format!("{first}. Nothing was changed; --dry-run lists all obstacles ({})", view.obstacles.len());
            return Err(Rejected::Conflict { why });
        }
        self.propose(command).await?;
        Ok(view)
    }

    fn begin_verification(&self, subject: Verifiable) -> VerificationView {
        self.ensure_verifying(subject)
    }

    fn verification_of(&self, subject: &Verifiable) -> Option<VerificationView> {
        self.links.verifications.borrow().get(&subject.key()).cloned()
    }
}
