//! The node's side of leases: the grants from the controller, and a task per member that passes it to a leader's guard. That task is
//! separate from the member's steps, so that a slow step cannot let the lease expire.

mod election_refusals;
mod renew_at_guard;

pub use election_refusals::{PendingRefusal, RefusalQueues, Refusing};
pub use renew_at_guard::{LeaseKeeper, REFUSE_ELECTIONS};

use pgstead_agent::grants::Grants;
use pgstead_types::Tick;
use pgstead_types::lease::{LeaseGrant, LeaseTimes};
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// This node's leases. Clones share them.
#[derive(Clone)]
pub struct Leases {
    held: Arc<watch::Sender<Grants>>,
    /// When the node last asked the controller for a lease.
    asked: Arc<Mutex<Option<Tick>>>,
}

impl Leases {
    pub fn new() -> Self {
        Self { held: Arc::new(watch::Sender::new(Grants::default())), asked: Arc::default() }
    }

    /// Stores a granted lease, unless the current lease ends later.
    pub fn granted(&self, grant: LeaseGrant, sent: Tick) {
        self.held.send_if_modified(|grants| grants.add(grant, sent, Tick::now()));
    }

    pub fn watch(&self) -> watch::Receiver<Grants> {
        self.held.subscribe()
    }

    /// Whether the next report should ask for a lease. A `true` result also notes that the request was made.
    pub fn is_due(&self, now: Tick, times: LeaseTimes) -> bool {
        let mut asked = self.asked.lock().expect("nothing panics while it holds this");
        let due = asked.is_none_or(|at| now.since(at) >= times.renew_after());
        if due {
            *asked = Some(now);
        }
        due
    }

    /// Notes that a request for a lease got no grant, so that the next report asks again.
    pub fn was_not_granted(&self) {
        *self.asked.lock().expect("nothing panics while it holds this") = None;
    }
}
