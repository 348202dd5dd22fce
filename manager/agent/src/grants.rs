//! The leases that a node has been granted, and the one among them that its record lets it use.

use pgstead_types::Tick;
use pgstead_types::lease::LeaseGrant;
use std::time::Duration;

/// A lease that this node holds. It runs from the moment when the node sent its request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HeldLease {
    pub asked: Tick,
    pub end: Tick,
    /// The lease applies only once this node's record has reached this revision.
    pub revision: u64,
}

/// A node whose record lags by more than one renewal may never reach the revision of the newest grant, so it needs the earlier ones.
#[derive(Default)]
pub struct Grants {
    /// With rising ends and revisions. About five are granted before the first has ended.
    held: Vec<HeldLease>,
    newest_revision: u64,
}

impl Grants {
    /// Takes the answer to a request that was sent at `sent`. Returns false if a known lease ends no earlier.
    pub fn add(&mut self, grant: LeaseGrant, sent: Tick, now: Tick) -> bool {
        let revision = grant.valid_from.unwrap_or(grant.revision);
        let new = HeldLease { asked: sent, end: sent + Duration::from_millis(grant.lease_ms), revision };
        self.newest_revision = grant.revision;
        let is_later = self.held.last().is_none_or(|last| last.end < new.end);
        if is_later {
            self.held.retain(|held| held.end > now && held.revision < new.revision);
            self.held.push(new);
        }
        is_later
    }

    /// The latest lease that applies to a record of this revision, or one that has ended.
    pub fn usable_at(&self, revision: u64) -> HeldLease {
        self.held.iter().rfind(|held| held.revision <= revision).copied().unwrap_or_default()
    }

    /// The revision that the controller had at its last grant.
    pub fn newest_revision(&self) -> u64 {
        self.newest_revision
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(seconds: u64) -> Tick {
        Tick::from_millis(seconds * 1000)
    }

    fn grant(revision: u64, valid_from: Option<u64>) -> LeaseGrant {
        LeaseGrant { lease_ms: 10_000, revision, valid_from }
    }

    #[test]
    fn a_node_that_lags_by_two_renewals_keeps_its_lease_and_uses_no_grant_early() {
        let mut grants = Grants::default();
        // Each second has one revision, and the node's record is 5 s old.
        for now in (10..100).step_by(2) {
            assert!(grants.add(grant(now, None), second(now), second(now)));
            let expected = if now < 16 { Tick::default() } else { second(now + 4) };
            assert_eq!((grants.usable_at(now - 5).end, grants.newest_revision()), (expected, now));
            assert!(grants.held.len() <= 5);
        }
        assert!(!grants.add(grant(99, None), second(97), second(99)));
    }

    #[test]
    fn a_node_whose_leaders_stay_keeps_its_lease_however_far_it_lags() {
        let mut grants = Grants::default();
        grants.add(grant(9000, Some(7)), second(60), second(60));
        assert_eq!([6, 7].map(|revision| grants.usable_at(revision).end), [Tick::default(), second(70)]);
    }
}
