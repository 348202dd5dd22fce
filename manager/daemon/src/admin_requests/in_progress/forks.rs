//! The forks that have begun and are not recorded yet.

use futures::future::{BoxFuture, Shared};
use pgstead_api::backend::{Accepted, Rejected};
use pgstead_types::ClusterId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A snapshot that was taken for a fork expires after this time, whatever happened to the fork.
pub(crate) const FORK_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Recent fork requests and their outcomes, by the new cluster's id. A repeated request waits for the same fork.
#[derive(Clone, Default)]
pub struct Forks(Arc<Mutex<BTreeMap<ClusterId, Begun>>>);

pub(crate) type Begun = Shared<BoxFuture<'static, Result<Accepted, Rejected>>>;

/// How many fork requests are remembered. Ids begin with a timestamp, so the oldest request is forgotten first.
const FORKS_KEPT: usize = 100;

impl Forks {
    pub(crate) fn of(&self, id: ClusterId) -> Option<Begun> {
        self.0.lock().expect("nothing panics while it holds the forks").get(&id).cloned()
    }
    /// Registers a running fork request under the new cluster's id, unless one is registered already. Returns the registered request, so
    /// that a client's retry waits for the original.
    pub(crate) fn first(&self, id: ClusterId, begun: Begun) -> Begun {
        let mut forks = self.0.lock().expect("nothing panics while it holds the forks");
        let first = forks.entry(id).or_insert(begun).clone();
        if forks.len() > FORKS_KEPT {
            forks.pop_first();
        }
        first
    }
    pub(crate) fn forget(&self, id: ClusterId) {
        self.0.lock().expect("nothing panics while it holds the forks").remove(&id);
    }
}
