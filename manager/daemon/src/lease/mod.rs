//! The node's side of leases: the latest grant from the controller, and a task per member that passes it to a leader's guard. That task is
//! separate from the member's steps, so that a slow step cannot let the lease expire.

mod election_refusals;
mod renew_at_guard;

pub use election_refusals::{PendingRefusal, RefusalQueues, Refusing};
pub use renew_at_guard::{LeaseKeeper, REFUSE_ELECTIONS};

use pgstead_types::Tick;
use pgstead_types::lease::LeaseTimes;
use pgstead_types::record::Record;
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// A lease that this node holds. It runs from the moment when the node sent the report that asked for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HeldLease {
    pub end: Tick,
    /// The lease applies only once this node's record has reached this revision.
    pub revision: u64,
}

/// This node's latest lease. Clones share it.
#[derive(Clone)]
pub struct Leases {
    held: Arc<watch::Sender<HeldLease>>,
    /// When the node last asked the controller for a lease.
    asked: Arc<Mutex<Option<Tick>>>,
}

impl Leases {
    pub fn new() -> Self {
        Self { held: Arc::new(watch::Sender::new(HeldLease::default())), asked: Arc::default() }
    }

    /// Stores a granted lease, unless the current lease ends later.
    pub fn granted(&self, held: HeldLease) {
        self.held.send_if_modified(|now| {
            let later = held.end > now.end;
            if later {
                *now = held;
            }
            later
        });
    }

    pub fn watch(&self) -> watch::Receiver<HeldLease> {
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

/// The lease duration that was configured when the deployment was created.
pub fn times(record: &Record) -> LeaseTimes {
    record.deployment.as_ref().map_or_else(LeaseTimes::default, |deployment| LeaseTimes::of_ms(deployment.lease_ms))
}
