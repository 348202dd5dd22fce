//! The upkeep that a test has ordered, until the member's loop takes it.

use pgstead_types::MemberId;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;

/// Tells a test that its run has ended. Dropping it tells the test that the run was cancelled.
pub type RunEnded = oneshot::Sender<()>;

type Orders = Vec<(MemberId, String, RunEnded)>;

/// Clones share the orders. Only a daemon that takes the orders of tests has this list.
#[derive(Clone, Default)]
pub struct OrderedUpkeep(Arc<Mutex<Orders>>);

impl OrderedUpkeep {
    pub fn add(&self, member: MemberId, name: &str) -> oneshot::Receiver<()> {
        let ((sender, ended), mut orders) = (oneshot::channel(), self.orders());
        orders.retain(|(_, _, earlier)| !earlier.is_closed());
        orders.push((member, name.to_string(), sender));
        ended
    }

    pub fn take(&self, member: MemberId) -> Vec<(String, RunEnded)> {
        self.orders().extract_if(.., |(of, ..)| *of == member).map(|(_, name, ended)| (name, ended)).collect()
    }

    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.0.lock().expect("nothing panics while it holds the orders")
    }
}
