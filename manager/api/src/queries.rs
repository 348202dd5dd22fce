//! The node's part in reading and cancelling the queries of a member. Any node asks the member's node, without a controller.

use crate::backend_answers::rejected::Rejected;
use async_trait::async_trait;
use pgstead_types::queries::{CancelAsked, CancelOutcome, QueriesSeen, StatementsSeen};
use pgstead_types::record::MemberRecord;

#[async_trait]
pub trait QueryService: Send + Sync {
    /// The answer is at most a second old.
    async fn list_queries(&self, member: &MemberRecord) -> Result<QueriesSeen, Rejected>;
    /// The answer is at most a few seconds old.
    async fn top_statements(&self, member: &MemberRecord) -> Result<StatementsSeen, Rejected>;
    async fn cancel_query(&self, member: &MemberRecord, asked: CancelAsked) -> Result<CancelOutcome, Rejected>;
}
