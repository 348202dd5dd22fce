//! The spec's keys `leader_regions` and `members_in`: where the leader should be, and how many members each region has.

use super::limits::MEMBERS_MAX;
use super::names::check_name;
use super::{ClusterSpec, SpecError};
use crate::spec_values::members_in::{members_in_as_text, members_of};
use crate::survival::{Place, Survive};
use std::collections::BTreeSet;

impl ClusterSpec {
    /// Whether the spec has `leader_regions` or `members_in`.
    pub fn names_home(&self) -> bool {
        !(self.leader_regions.is_empty() && self.members_in.is_empty())
    }

    /// The position of a region in `leader_regions`. Lower is better, and all other regions share the last position.
    pub fn home_rank(&self, region: &str) -> usize {
        self.leader_regions.iter().position(|home| home == region).unwrap_or(self.leader_regions.len())
    }

    /// The number of members that `members_in` allows in a region. `None` without `members_in`.
    pub fn members_allowed_in(&self, region: &str) -> Option<usize> {
        (!self.members_in.is_empty()).then(|| self.members_in.get(region).copied().map_or(0, usize::from))
    }

    /// The regions in which a copy of the cluster may have members, if the copy cannot keep `members_in`. Empty allows all regions.
    pub fn regions_for_copies(&self) -> BTreeSet<String> {
        if self.members_in.is_empty() { self.regions.clone() } else { self.members_in.keys().cloned().collect() }
    }

    pub fn members_in_as_text(&self) -> String {
        members_in_as_text(&self.members_in)
    }

    pub(super) fn check_home(&self) -> Result<(), SpecError> {
        self.check_members_in()?;
        let refuse = |why: String| Err(SpecError::OutOfBounds { key: "leader_regions", why });
        if self.leader_regions.len() > usize::from(MEMBERS_MAX) {
            return refuse(format!(
                "{} regions are too many; expected at most {MEMBERS_MAX}",
                self.leader_regions.len()
            ));
        }
        for (index, region) in self.leader_regions.iter().enumerate() {
            check_name("region", region)?;
            if self.home_rank(region) != index {
                return refuse(format!("{region} is named twice; expected each region once, the preferred one first"));
            }
            if self.members_allowed_in(region) == Some(0) {
                return refuse(format!("members_in has no member in {region}; expected a region of members_in"));
            }
            if self.excludes(region) {
                return refuse(format!("the key regions allows no member in {region}; expected one of those regions"));
            }
        }
        Ok(())
    }

    fn excludes(&self, region: &str) -> bool {
        !self.regions.is_empty() && !self.regions.contains(region)
    }

    fn check_members_in(&self) -> Result<(), SpecError> {
        let Some(sum) = members_of(&self.members_in) else { return Ok(()) };
        let refuse = |why: String| Err(SpecError::OutOfBounds { key: "members_in", why });
        for (region, count) in &self.members_in {
            check_name("region", region)?;
            if *count == 0 {
                return refuse(format!("{region} has 0 members; expected at least 1, or leave the region out"));
            }
            if self.excludes(region) {
                return refuse(format!(
                    "the key regions allows no member in {region}; add the region there, or remove that key (--any-region)"
                ));
            }
        }
        if sum != self.members {
            return refuse(format!(
                "its counts add up to {sum}, but members = {}; expected the same number. To change the number of members, \
                 give new counts with --members-in",
                self.members
            ));
        }
        let place = |region: &String| Place { region: region.clone(), zone: String::new() };
        let places = self.members_in.iter().flat_map(|(region, count)| vec![place(region); usize::from(*count)]);
        if self.survive == Survive::Region && self.shortfall(&places.collect::<Vec<_>>()) > 0 {
            return refuse(format!("{}; expected more regions, or a lower --survive", self.spread_in_words()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(mut keys: Value) -> ClusterSpec {
        keys["name"] = "app".into();
        serde_json::from_value(keys).unwrap()
    }

    #[test]
    fn unused_keys_are_not_stored_and_need_no_newer_format() {
        let plain = spec(json!({ "leader_regions": [], "members_in": {} }));
        assert!(!plain.names_home() && !serde_json::to_string(&plain).unwrap().contains("region"));
        assert_eq!((plain.members_allowed_in("eu"), plain.home_rank("eu")), (None, 0));
        assert!(spec(json!({ "leader_regions": ["eu"] })).names_home());
        assert!(spec(json!({ "members_in": { "eu": 3 } })).names_home());
    }

    #[test]
    fn regions_rank_in_the_given_order() {
        let all = json!({ "members": 5, "survive": "region", "leader_regions": ["us", "eu"], "members_in": { "eu": 2, "us": 2, "ap": 1 } });
        let all = spec(all);
        all.check().unwrap();
        assert_eq!(["us", "eu", "ap", "sa"].map(|region| all.home_rank(region)), [0, 1, 2, 2]);
        assert_eq!(["eu", "sa"].map(|region| all.members_allowed_in(region)), [Some(2), Some(0)]);
        assert_eq!(all.members_in_as_text(), "ap=1,eu=2,us=2");
    }

    #[test]
    fn keys_that_contradict_each_other_are_refused() {
        for (keys, expected) in [
            (json!({ "members_in": { "eu": 2 } }), "add up to 2, but members = 3"),
            (json!({ "members_in": { "eu": 255, "us": 4 } }), "add up to 255"),
            (json!({ "members_in": { "eu": 3, "us": 0 } }), "us has 0 members"),
            (json!({ "members_in": { "EU": 3 } }), "not a valid name"),
            (json!({ "members_in": { "eu": 3 }, "regions": ["us"] }), "allows no member in eu"),
            (json!({ "members_in": { "eu": 2, "us": 1 }, "survive": "region" }), "needs members in 3 regions"),
            (json!({ "leader_regions": ["eu", "us", "eu"] }), "eu is named twice"),
            (json!({ "leader_regions": [""] }), "not a valid name"),
            (json!({ "leader_regions": ["a", "b", "c", "d", "e", "f", "g", "h"] }), "too many"),
            (json!({ "leader_regions": ["us"], "members_in": { "eu": 3 } }), "no member in us"),
            (json!({ "leader_regions": ["us"], "regions": ["eu"] }), "allows no member in us"),
        ] {
            let refused = spec(keys).check().unwrap_err().to_string();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
