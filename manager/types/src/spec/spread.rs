//! How far apart the members of a cluster must be to survive the loss of a zone or a region.

use super::{ClusterSpec, Durability, SpecError};
use crate::survival::Place;

impl ClusterSpec {
    /// How many zones or regions are left out when counting the standbys that can acknowledge a commit: the leader's own, and with `strict`
    /// durability also one that is assumed to be lost.
    fn domains_not_counted(&self) -> usize {
        if self.durability == Durability::Strict { 2 } else { 1 }
    }

    /// The number of standbys that a commit would lack in the worst case, with members in these locations.
    /// Missing members are assumed to get a zone or region of their own, and surplus members to leave the most crowded ones.
    pub fn shortfall<'a>(&self, members: impl IntoIterator<Item = &'a Place>) -> usize {
        if self.survive.is_host() {
            return 0;
        }
        let mut sizes = self.survive.sizes(members);
        let (placed, wanted) = (sizes.iter().sum::<usize>(), usize::from(self.members));
        for _ in wanted..placed {
            // Assume that a surplus member leaves the zone or region with the most members. `max` picks the last of equal counts, so
            // `sizes` stays sorted.
            if let Some(largest) = sizes.iter_mut().max() {
                *largest -= 1;
            }
        }
        sizes.extend((placed..wanted).map(|_| 1));
        usize::from(self.needed()).saturating_sub(sizes.iter().skip(self.domains_not_counted()).sum())
    }

    /// Describes for users how the members must be spread. [`Self::shortfall`] calculates the same rule.
    pub fn spread_in_words(&self) -> String {
        let survive = self.survive;
        match (self.needed(), self.domains_not_counted()) {
            (0 | 1, others) => format!("survive = {survive} needs members in {} {survive}s", others + 1),
            (needed, 1) => format!("survive = {survive} needs {needed} members outside of any one {survive}"),
            (needed, _) => format!("survive = {survive} needs {needed} members outside of any two {survive}s"),
        }
    }

    pub(super) fn check_survive(&self) -> Result<(), SpecError> {
        let least = usize::from(self.needed().max(1)) + self.domains_not_counted();
        let why = if self.survive.is_host() {
            return Ok(());
        } else if self.durability == Durability::Asynchronous {
            "asynchronous commits wait for no standby; expected durability strict or available".to_string()
        } else if usize::from(self.members) < least {
            format!("{} members are too few ({}); expected at least {least}", self.members, self.spread_in_words())
        } else {
            return Ok(());
        };
        Err(SpecError::OutOfBounds { key: "survive", why })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survival::Survive;

    fn spec(members: u8, needed: u8) -> ClusterSpec {
        ClusterSpec { members, sync_replicas: Some(needed), survive: Survive::Zone, ..ClusterSpec::named("app") }
    }

    fn shortfall(spec: &ClusterSpec, zones: &str) -> usize {
        let places: Vec<Place> = zones.chars().map(|zone| Place { region: "r".into(), zone: zone.into() }).collect();
        spec.shortfall(&places)
    }

    #[test]
    fn a_new_leader_must_find_its_standbys_in_a_third_zone() {
        for (members, needed, zones, expected) in [
            (3, 1, "abc", 0),
            (4, 1, "aabb", 1),
            (5, 2, "aabbc", 1),
            (6, 2, "aabbcc", 0),
            (3, 1, "ab", 0),
            (3, 1, "aa", 1),
            (4, 2, "aabbccd", 0),
            (4, 2, "aabbcc", 1),
        ] {
            assert_eq!(shortfall(&spec(members, needed), zones), expected, "{members} {needed} {zones}");
        }
        assert_eq!(shortfall(&ClusterSpec { durability: Durability::Available, ..spec(4, 1) }, "aabb"), 0);
        assert_eq!(shortfall(&ClusterSpec { survive: Survive::Region, ..spec(3, 1) }, "abc"), 1);
    }

    #[test]
    fn a_spec_that_no_placement_could_satisfy_is_refused() {
        assert_eq!(spec(3, 1).check(), Ok(()));
        let asynchronous = ClusterSpec { durability: Durability::Asynchronous, ..spec(3, 0) };
        for refused in [spec(2, 1), spec(3, 2), spec(1, 0), asynchronous] {
            assert!(matches!(refused.check(), Err(SpecError::OutOfBounds { key: "survive", .. })), "{refused:?}");
        }
    }
}
