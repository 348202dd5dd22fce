//! The node's side of leases: the grants from the controller, and a task per member that passes it to a leader's guard. That task is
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

/// The granted leases, with rising ends and revisions. A node whose record lags by more than one renewal never reaches the revision of the
/// newest grant, so it needs the earlier ones. About five are granted before the first has ended.
#[derive(Default)]
pub struct Grants(Vec<HeldLease>);

impl Grants {
    /// Returns false if a known lease ends no earlier.
    fn add(&mut self, new: HeldLease, now: Tick) -> bool {
        let is_later = self.0.last().is_none_or(|last| last.end < new.end);
        if is_later {
            self.0.retain(|held| held.end > now && held.revision < new.revision);
            self.0.push(new);
        }
        is_later
    }

    /// The latest lease that applies to a record of this revision, or one that has ended.
    fn usable_at(&self, revision: u64) -> HeldLease {
        self.0.iter().rfind(|held| held.revision <= revision).copied().unwrap_or_default()
    }

    pub fn newest_revision(&self) -> u64 {
        self.0.last().map_or(0, |held| held.revision)
    }
}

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
    pub fn granted(&self, held: HeldLease) {
        self.held.send_if_modified(|grants| grants.add(held, Tick::now()));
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

/// The lease duration that was configured when the deployment was created.
pub fn times(record: &Record) -> LeaseTimes {
    record.deployment.as_ref().map_or_else(LeaseTimes::default, |deployment| LeaseTimes::of_ms(deployment.lease_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_lags_by_two_renewals_keeps_its_lease_and_uses_no_grant_early() {
        let (mut grants, second) = (Grants::default(), |seconds: u64| Tick::from_millis(seconds * 1000));
        // Each second has one revision, and the node's record is 5 s old.
        for now in (10..100).step_by(2) {
            assert!(grants.add(HeldLease { end: second(now + 10), revision: now }, second(now)));
            let expected = if now < 16 { Tick::default() } else { second(now + 4) };
            assert_eq!((grants.usable_at(now - 5).end, grants.newest_revision()), (expected, now));
            assert!(grants.0.len() <= 5);
        }
        assert!(!grants.add(HeldLease { end: second(107), revision: 99 }, second(99)));
    }
}
