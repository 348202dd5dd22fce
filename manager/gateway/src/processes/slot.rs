//! The number that tells the running gateway processes of a node apart. It is part of every cancel key, so keys of two processes never
//! collide, and a key names the process that has its session.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::{Path, PathBuf};

const SLOTS: u8 = 8;
/// A key's process id has 31 bits, because some clients read it as signed. The slot takes the upper three.
const SHIFT: u32 = 28;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "u8")]
pub struct Slot(u8);

impl Slot {
    pub fn all() -> impl Iterator<Item = Self> {
        (0..SLOTS).map(Self)
    }

    /// The slot of the process that issued a cancel key with this process id.
    pub fn of_session(id: u32) -> Self {
        Self((id >> SHIFT) as u8 % SLOTS)
    }

    /// Makes a process id for a cancel key of this slot.
    pub fn session_id(self, random: u32) -> u32 {
        (u32::from(self.0) << SHIFT) | (random & ((1 << SHIFT) - 1))
    }

    /// The socket on which the process takes requests. The name is shorter than `routes.sock`, because a socket's path is limited.
    pub(crate) fn socket(self, state_dir: &Path) -> PathBuf {
        state_dir.join(format!("gw-{self}.sock"))
    }

    pub(crate) fn lock_file(self, state_dir: &Path) -> PathBuf {
        state_dir.join(format!("gw-{self}.lock"))
    }
}

impl TryFrom<u8> for Slot {
    type Error = String;
    fn try_from(number: u8) -> Result<Self, String> {
        if number < SLOTS { Ok(Self(number)) } else { Err(format!("expected a slot below {SLOTS}")) }
    }
}

impl std::str::FromStr for Slot {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        Self::try_from(text.parse().unwrap_or(u8::MAX))
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_id_is_positive_and_names_its_slot() {
        for slot in Slot::all() {
            for random in [0, 1, 0x0fff_ffff, 0x7654_3210, u32::MAX] {
                let id = slot.session_id(random);
                assert!(i32::try_from(id).is_ok());
                assert_eq!(Slot::of_session(id), slot);
            }
            assert_eq!(serde_json::from_str::<Slot>(&serde_json::to_string(&slot).unwrap()).unwrap(), slot);
        }
        assert!(Slot::all().any(|slot| slot == Slot::of_session(u32::MAX)), "a client may send any number");
        assert!("8".parse::<Slot>().is_err() && "x".parse::<Slot>().is_err());
    }
}
