//! The node's part in the lock-out of a compromised host.

use crate::backend_answers::rejected::Rejected;
use crate::view::LockOutCheckView;
use async_trait::async_trait;
use pgstead_types::NodeId;
use pgstead_types::trust::lock_out::FollowUp;

#[async_trait]
pub trait LockOutService: Send + Sync {
    /// Forecasts the lock-out. Any node can answer, and none contacts `node`. Changes nothing.
    async fn check_lock_out(&self, node: NodeId) -> Result<LockOutCheckView, Rejected>;
    /// Makes the other nodes cut `node` off for a short time, and returns the controller that they elect.
    async fn elect_without(&self, node: NodeId) -> Result<NodeId, Rejected>;
    /// Records the lock-out, and waits briefly until Raft has dropped the node. A repetition only waits.
    async fn lock_out(&self, node: NodeId) -> Result<(), Rejected>;
    /// Records that an operator has done this work.
    async fn close_follow_up(&self, done: FollowUp) -> Result<(), Rejected>;
}
