//! The state that all listeners and sessions of a gateway share.

use crate::checks::shared_snapshots::SharedSnapshots;
use crate::connections::admission::Admission;
use crate::connections::cancel::CancelKeys;
use crate::options::GatewayOptions;
use crate::routing_table::{Cluster, RouteTable};
use pgstead_types::ClusterId;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{Semaphore, mpsc, watch};

/// How urgently sessions should end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stopping {
    No,
    WhenIdle,
    Now,
}

pub struct Shared {
    pub options: GatewayOptions,
    pub routes: watch::Sender<Arc<RouteTable>>,
    pub stopping: watch::Sender<Stopping>,
    pub cancels: CancelKeys,
    pub snapshots: SharedSnapshots,
    pub admission: Admission,
    /// Limits the connections that have not finished their start-up.
    pub startups: Arc<Semaphore>,
    /// Sessions hold `Shared`, so the receiver sees when the last one is gone.
    pub(crate) _alive: mpsc::Sender<()>,
    pub(crate) turn: AtomicUsize,
}

impl Shared {
    pub fn cluster(&self, id: ClusterId) -> Option<Arc<Cluster>> {
        self.routes.borrow().clusters.get(&id).cloned()
    }
    /// The next value of the round-robin counter for read-only connections.
    pub fn next_turn(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }
}
