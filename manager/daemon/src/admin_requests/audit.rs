//! Gives the API the node's part of the audit. `crate::audit` does the work.

use super::node_backend::{NodeBackend, internal};
use async_trait::async_trait;
use pgstead_api::audit::AuditService;
use pgstead_api::backend::Rejected;
use pgstead_types::WallTime;
use pgstead_types::access::audit::{AuditChange, DeferredEvent};
use pgstead_types::record::{Command, EventRecord};

#[async_trait]
impl AuditService for NodeBackend {
    async fn record_audit(&self, change: AuditChange) -> Result<(), Rejected> {
        self.propose(Command::Audit { at: WallTime::now(), change }).await.map(drop)
    }

    async fn defer_event(&self, event: DeferredEvent) {
        self.audit.defer(event).await;
    }

    fn count_unknown_token(&self) {
        self.audit.count_unknown_token();
    }

    async fn journal(&self, from: u64, since: Option<WallTime>) -> Result<Vec<EventRecord>, Rejected> {
        self.audit.read_for_client(from, since).await.map_err(|why| internal(format!("cannot read the journal: {why}")))
    }

    async fn journal_before(&self, before: u64) -> Result<Vec<EventRecord>, Rejected> {
        self.audit.read_before(before).await.map_err(|why| internal(format!("cannot read the journal: {why}")))
    }
}
