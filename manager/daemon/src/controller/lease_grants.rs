//! Grants leases on the controller. Before a grant, a Raft quorum must confirm that this node still leads, in a round that began after the
//! request arrived. One round serves all requests that arrived before it began.

use super::ControllerHandle;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::NodeId;
use pgstead_types::lease::LeaseGrant;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// A confirmation round fails if the Raft quorum takes longer than this. The waiting nodes then ask for their leases again.
const ROUND_TIME_MAX: Duration = Duration::from_secs(2);
/// The limit of queued lease requests. It exceeds the size of any deployment, and a node whose request is dropped asks again.
const WAITING_MAX: usize = 8192;

/// A node's pending request for a lease.
pub struct Asked {
    pub node: NodeId,
    pub answer: oneshot::Sender<LeaseGrant>,
}

/// The result of one round in which the controller asked the Raft quorum to confirm its leadership.
pub struct Round {
    /// The Raft term in which the controller asked the quorum for confirmation. No lease is granted if the term has changed since.
    pub term: u64,
    pub asked: Vec<Asked>,
    pub confirmed: bool,
}

pub struct Granting {
    waiting: Vec<Asked>,
    running: bool,
    ended: mpsc::UnboundedSender<Round>,
}

impl Granting {
    /// Creates an empty queue of lease requests, and the channel that receives the result of each round in which the Raft quorum confirms
    /// the controller. At most one round runs at a time.
    pub fn new() -> (Self, mpsc::UnboundedReceiver<Round>) {
        let (ended, rounds) = mpsc::unbounded_channel();
        (Self { waiting: Vec::new(), running: false, ended }, rounds)
    }

    pub fn ask(&mut self, asked: Asked) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.push(asked);
        }
    }

    /// Drops the queued lease requests. A request is valid only in the Raft term in which it arrived.
    pub fn forget(&mut self) {
        self.waiting.clear();
    }

    /// Asks the Raft quorum to confirm that this node still leads, on behalf of all queued lease requests. If such a round is already
    /// running, the requests wait for the next, because a round counts only for requests that arrived before it began.
    pub fn begin(&mut self, consensus: &Consensus<TokioRuntime>, term: u64) {
        if self.running || self.waiting.is_empty() {
            return;
        }
        self.running = true;
        let asked = std::mem::take(&mut self.waiting);
        let (consensus, ended) = (consensus.clone(), self.ended.clone());
        tokio::spawn(async move {
            let confirmed = consensus.confirm_leadership(ROUND_TIME_MAX).await.is_ok();
            let _ = ended.send(Round { term, asked, confirmed });
        });
    }

    pub fn on_ended(&mut self) {
        self.running = false;
    }
}

/// Waits up to `limit` for the lease grant that answers a report. The caller has already passed the report to the controller.
pub async fn granted(answer: oneshot::Receiver<LeaseGrant>, limit: Duration) -> Option<LeaseGrant> {
    tokio::time::timeout(limit, answer).await.ok()?.ok()
}

/// Creates the channel for a lease grant. The sender goes with the report to [`ControllerHandle::arrived`].
pub fn asking() -> (Option<oneshot::Sender<LeaseGrant>>, oneshot::Receiver<LeaseGrant>) {
    let (answer, granted) = oneshot::channel();
    (Some(answer), granted)
}

/// How long the task that delivers a report to the controller waits for the lease grant.
pub const GRANT_TIME_MAX: Duration = Duration::from_millis(2500);

/// Passes a report of the controller's own node to the controller, and waits for the lease grant.
pub async fn of_own_node(controller: &ControllerHandle, arrived: crate::controller::Arrived) -> Option<LeaseGrant> {
    let (grant, answer) = asking();
    controller.arrived(crate::controller::Arrived { grant, ..arrived });
    granted(answer, GRANT_TIME_MAX).await
}
