//! The copies that this node's standbys serve to new members. They are not in the record: the copying node renews its request, and the
//! standby revokes the access when the requests stop.

use pgstead_types::{Epoch, Incarnation, MemberId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How often a copying node renews its request.
pub const RENEW_EVERY: Duration = Duration::from_secs(5);
/// How long a request holds. It outlasts the 30 s for which a copy waits for its line.
const HOLDS_FOR: Duration = Duration::from_secs(45);

/// The source, the epoch and the copier.
type Request = (MemberId, Epoch, Incarnation);

/// The time of each request's last renewal. Clones share them.
#[derive(Clone, Default)]
pub struct ServedCopies(Arc<Mutex<BTreeMap<Request, Tick>>>);

impl ServedCopies {
    fn current(&self, now: Tick) -> MutexGuard<'_, BTreeMap<Request, Tick>> {
        let mut requests = self.0.lock().expect("nothing panics while it holds the requests");
        requests.retain(|_, at| now.since(*at) < HOLDS_FOR);
        requests
    }

    pub fn note(&self, source: MemberId, epoch: Epoch, copier: Incarnation, now: Tick) {
        self.current(now).insert((source, epoch, copier), now);
    }

    pub fn copiers(&self, source: MemberId, epoch: Epoch, now: Tick) -> BTreeSet<Incarnation> {
        let requests = self.current(now);
        requests.keys().filter(|request| (request.0, request.1) == (source, epoch)).map(|request| request.2).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_holds_for_one_source_and_epoch_until_its_renewals_stop() {
        let (copies, source, now) = (ServedCopies::default(), MemberId::from_u128(1), Tick::from_millis(1000));
        let copier = Incarnation { member: MemberId::from_u128(2), number: 1 };
        copies.note(source, Epoch(3), copier, now);
        copies.note(source, Epoch(3), copier, now + RENEW_EVERY);
        assert_eq!(copies.copiers(source, Epoch(3), now + HOLDS_FOR), [copier].into());
        assert!(copies.copiers(source, Epoch(4), now).is_empty());
        assert!(copies.copiers(copier.member, Epoch(3), now).is_empty());
        assert!(copies.copiers(source, Epoch(3), now + RENEW_EVERY + HOLDS_FOR).is_empty());
    }
}
