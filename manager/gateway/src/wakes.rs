//! The sleeping clusters for which clients wait here. The gateway tells its daemon, which asks the controller for the wakes.

use pgstead_types::ClusterId;
use pgstead_types::routes::ClusterRoute;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// The number of waiting clients of each cluster. The limits on connections bound it.
#[derive(Default)]
pub struct Wakes(watch::Sender<BTreeMap<ClusterId, usize>>);

/// One waiting client. The request for the wake ends with the last one, so a late request cannot end a later sleep.
pub struct Waiting<'a> {
    wakes: &'a Wakes,
    cluster: ClusterId,
}

impl Wakes {
    /// Asks for the wake if the cluster sleeps. Call it only for a client that has passed the cluster's rules.
    pub fn ask(&self, route: &ClusterRoute) -> Option<Waiting<'_>> {
        route.sessions.sleeps.then(|| self.add(route.cluster))
    }

    fn add(&self, cluster: ClusterId) -> Waiting<'_> {
        self.0.send_if_modified(|all| *all.entry(cluster).and_modify(|count| *count += 1).or_insert(1) == 1);
        Waiting { wakes: self, cluster }
    }

    pub fn wanted(&self) -> BTreeSet<ClusterId> {
        self.0.borrow().keys().copied().collect()
    }

    /// Signals each change of [`Wakes::wanted`].
    pub fn changes(&self) -> watch::Receiver<BTreeMap<ClusterId, usize>> {
        self.0.subscribe()
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.wakes.0.send_if_modified(|all| {
            let left = all.remove(&self.cluster).map_or(0, |count| count - 1);
            all.extend((left > 0).then_some((self.cluster, left)));
            left == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_and_the_last_client_change_the_request() {
        let (wakes, app) = (Wakes::default(), ClusterId::from_u128(1));
        let first = wakes.add(app);
        let changes = wakes.changes();
        let second = wakes.add(app);
        drop(first);
        assert_eq!((wakes.wanted(), changes.has_changed().unwrap()), ([app].into(), false));
        drop(second);
        assert_eq!((wakes.wanted(), changes.has_changed().unwrap()), ([].into(), true));
    }
}
