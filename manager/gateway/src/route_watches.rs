//! Gives out receivers of the routes that wake only for one cluster. A waiting client then costs nothing when another cluster changes.

use crate::routing_table::RouteTable;
use pgstead_types::ClusterId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

type Sender = watch::Sender<Arc<RouteTable>>;

#[derive(Default)]
pub struct RouteWatches(Mutex<BTreeMap<Option<ClusterId>, Sender>>);

impl RouteWatches {
    /// The receiver always shows the newest table. It wakes when the route of `cluster` changes, a host leaves, or the cuts change.
    pub fn subscribe(&self, all: &Sender, cluster: Option<ClusterId>) -> watch::Receiver<Arc<RouteTable>> {
        let mut watches = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        watches.entry(cluster).or_insert_with(|| Sender::new(all.borrow().clone())).subscribe()
    }

    /// Replaces the table in `all` and in every watch. Returns the previous table and the new one.
    pub fn put(&self, all: &Sender, next: impl FnOnce(&RouteTable) -> RouteTable) -> [Arc<RouteTable>; 2] {
        // The lock keeps the tables in order.
        let mut watches = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = all.borrow().clone();
        let next = Arc::new(next(&before));
        next.publish_hosts();
        all.send_replace(next.clone());
        let (changed, wakes_all) = (next.changed_since(&before), !next.keeps_hosts_of(&before));
        watches.retain(|cluster, watch| {
            watch.send_if_modified(|table| {
                *table = next.clone();
                wakes_all || cluster.is_some_and(|id| changed.binary_search(&id).is_ok())
            });
            !watch.is_closed()
        });
        [before, next]
    }
}
