//! The key `uid_range` of `node.toml`: the OS users of isolated clusters on this host.

use pgstead_replication::RunAs;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Lower ids belong to the system and to people.
const FIRST_MIN: u32 = 1000;
/// Some programs read higher ids as negative numbers.
const LAST_MAX: u32 = i32::MAX.unsigned_abs();

/// Each id serves as a user's and as a group's. The first is for checks of images and settings; clusters count from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UidRange {
    first: u32,
    last: u32,
}

/// Above the ranges that `useradd` gives to rootless containers, and that systemd gives to its own.
impl Default for UidRange {
    fn default() -> Self {
        Self { first: 1_900_000_000, last: 1_999_999_999 }
    }
}

impl UidRange {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn contains(self, uid: u32) -> bool {
        (self.first..=self.last).contains(&uid)
    }

    pub fn for_checks(self) -> RunAs {
        RunAs { uid: self.first, gid: self.first }
    }

    /// The user of a cluster's [`pgstead_types::record::ClusterRecord::user`].
    pub fn user(self, number: u32) -> Result<RunAs, String> {
        let uid = self.first.checked_add(number).filter(|uid| *uid <= self.last);
        uid.map(|uid| RunAs { uid, gid: uid }).ok_or_else(|| {
            format!(
                "uid_range = \"{self}\" has no user number {number}; raise its end in node.toml, and restart the daemon"
            )
        })
    }
}

impl fmt::Display for UidRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

impl TryFrom<String> for UidRange {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let ends =
            text.split_once('-').and_then(|(first, last)| first.trim().parse().ok().zip(last.trim().parse().ok()));
        match ends {
            Some((first, last)) if FIRST_MIN <= first && first < last && last <= LAST_MAX => Ok(Self { first, last }),
            _ => Err(format!(
                "expected a range of user ids between {FIRST_MIN} and {LAST_MAX}, such as \"{}\"",
                Self::default()
            )),
        }
    }
}

impl From<UidRange> for String {
    fn from(range: UidRange) -> Self {
        range.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_gets_no_user_outside_the_range() {
        let range = UidRange::try_from("70000 - 70002".to_string()).unwrap();
        assert_eq!((range.for_checks().uid, range.user(2).unwrap().uid), (70_000, 70_002));
        assert!(range.user(3).is_err() && range.user(u32::MAX).is_err());
        for bad in ["", "70000", "0-100000", "80000-70000", "70000-4294967295"] {
            assert!(UidRange::try_from(bad.to_string()).is_err(), "{bad}");
        }
    }
}
