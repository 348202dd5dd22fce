//! The node's side of leases: the grants from the controller, and a task per member that passes it to a leader's guard. That task is
//! separate from the member's steps, so that a slow step cannot let the lease expire.

mod election_refusals;
mod renew_at_guard;

pub use election_refusals::{PendingRefusal, RefusalQueues, Refusing};
pub use renew_at_guard::{LeaseKeeper, REFUSE_ELECTIONS};

use pgstead_agent::grants::Grants;
use pgstead_agent::renewal::Renewal;
use pgstead_types::Tick;
use pgstead_types::lease::LeaseGrant;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;

/// This node's leases. Clones share them.
#[derive(Clone)]
pub struct Leases {
    held: Arc<watch::Sender<Grants>>,
    renewal: Arc<Mutex<Renewal>>,
}

impl Leases {
    pub fn new() -> Self {
        Self { held: Arc::new(watch::Sender::new(Grants::default())), renewal: Arc::default() }
    }

    pub fn watch(&self) -> watch::Receiver<Grants> {
        self.held.subscribe()
    }

    pub fn renewal(&self) -> MutexGuard<'_, Renewal> {
        self.renewal.lock().expect("nothing panics while it holds the renewal")
    }

    /// Takes the outcome of the request that was sent at `sent`. A granted lease runs from that time.
    pub fn on_answer(&self, sent: Tick, grant: Option<LeaseGrant>) {
        match grant {
            Some(grant) => _ = self.held.send_if_modified(|grants| grants.add(grant, sent, Tick::now())),
            None => self.renewal().on_not_granted(sent),
        }
    }
}
