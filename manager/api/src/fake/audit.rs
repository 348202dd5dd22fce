//! The audit of the fake node. Deferred events go straight into its record.

use super::Fake;
use crate::audit::AuditService;
use crate::backend::Rejected;
use async_trait::async_trait;
use pgstead_types::WallTime;
use pgstead_types::access::audit::{AuditChange, DeferredEvent};
use pgstead_types::record::{Command, EventRecord};

#[async_trait]
impl AuditService for Fake {
    async fn record_audit(&self, change: AuditChange) -> Result<(), Rejected> {
        if let Some(why) = self.state().raft.no_quorum.clone() {
            return Err(Rejected::NoQuorum { why });
        }
        Ok(self.apply(&Command::Audit { at: WallTime::now(), change })?)
    }

    async fn defer_event(&self, event: DeferredEvent) {
        let change = AuditChange::Deferred { events: vec![event] };
        self.apply(&Command::Audit { at: WallTime::now(), change }).expect("the record refuses no event");
    }

    fn count_unknown_token(&self) {
        self.state().unknown_tokens += 1;
    }

    async fn journal(&self, from: u64, _: Option<WallTime>) -> Result<Vec<EventRecord>, Rejected> {
        Ok(self.state().journal.iter().filter(|event| event.sequence >= from).take(100).cloned().collect())
    }

    async fn journal_before(&self, before: u64) -> Result<Vec<EventRecord>, Rejected> {
        let mut older: Vec<_> = self.state().journal.iter().filter(|event| event.sequence < before).cloned().collect();
        Ok(older.split_off(older.len().saturating_sub(100)))
    }
}
