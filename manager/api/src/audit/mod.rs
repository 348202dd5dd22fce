//! The audit as routes and the daemon see it: the sender of the current request, and the node's journal.
//! `audit_layers` has the middleware that fills both.

pub mod context;
pub(crate) mod sender;

use crate::backend_answers::rejected::Rejected;
use async_trait::async_trait;
use pgstead_types::WallTime;
use pgstead_types::access::audit::{AuditChange, DeferredEvent};
use pgstead_types::record::EventRecord;

/// The node's part of the audit.
#[async_trait]
pub trait AuditService: Send + Sync {
    /// Records a change of the audit through Raft. Only the controller can.
    async fn record_audit(&self, change: AuditChange) -> Result<(), Rejected>;
    /// Keeps an event on this node's disk until the record has it, unless it repeats a recent one. It needs no quorum and never fails.
    async fn defer_event(&self, event: DeferredEvent);
    /// Counts a request whose token is not known. It makes no event, because anyone can send such a request.
    fn count_unknown_token(&self);
    /// The next events in this node's journal, starting at the sequence number `from`. It is empty at the journal's end.
    /// With `since`, older events may be skipped, but the last one of them is not.
    async fn journal(&self, from: u64, since: Option<WallTime>) -> Result<Vec<EventRecord>, Rejected>;
    /// The last events in this node's journal before the sequence number `before`, oldest first. It is empty at the journal's start.
    async fn journal_before(&self, before: u64) -> Result<Vec<EventRecord>, Rejected>;
}
