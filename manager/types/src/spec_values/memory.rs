//! How much memory a member's Postgres is meant to use, and the settings that follow from it.

use super::size;
use crate::position::Bytes;
use crate::settings::Settings;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// Below this memory size, derived settings are no better than Postgres' defaults.
pub const MEMORY_MIN: Bytes = Bytes(256 * MIB);
pub const MEMORY_MAX: Bytes = Bytes(64 << 40);

/// The memory for one member's Postgres, such as `8GB`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MemorySize(pub Bytes);

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadMemory {
    #[error("{text:?} is not a memory size; expected one in MB, GB or TB such as 8GB")]
    Form { text: String },
    #[error("{text:?} is not a memory size; expected one in MB, GB or TB such as 8GB, or none")]
    FormOrNone { text: String },
    #[error("memory = {asked} is out of range; expected {MEMORY_MIN} to {MEMORY_MAX}")]
    Bounds { asked: Bytes },
}

/// Without a memory size in its spec, a new cluster gets a quarter of its hosts' unassigned memory. That leaves room for more clusters.
const SHARE_OF_HOST: u64 = 4;

impl MemorySize {
    /// The default memory size for a cluster whose hosts have `left` unassigned. `None` if Postgres' defaults would do as well.
    pub fn of_hosts(left: Bytes) -> Option<Self> {
        let share = Bytes(left.0 / SHARE_OF_HOST / MIB * MIB);
        (share >= Bytes(512 * MIB)).then_some(Self(share.min(MEMORY_MAX)))
    }

    /// Derives settings as the Postgres manual advises for a dedicated server: a quarter for `shared_buffers`, and the rest for the page
    /// cache and sessions. `work_mem` is divided among `connections`, of which most run no sort or hash and few run several.
    pub fn settings(self, connections: u64, wal_room: Option<Bytes>) -> Settings {
        let Self(Bytes(memory)) = self;
        let buffers = (memory / 4).max(128 * MIB);
        let per_session = (memory - buffers.min(memory)) / (connections.max(1) * 3);
        let maintenance = (memory / 16).clamp(64 * MIB, 2 * GIB);
        // Postgres may keep up to twice `max_wal_size` on disk, so use at most a quarter of the volume.
        let wal =
            (memory / 4).clamp(GIB, 8 * GIB).min(wal_room.map_or(u64::MAX, |Bytes(room)| (room / 4).max(80 * MIB)));
        let mebibytes = |bytes: u64| format!("{}MB", bytes / MIB);
        let derived = [
            ("shared_buffers", mebibytes(buffers)),
            ("effective_cache_size", mebibytes(memory / 4 * 3)),
            ("work_mem", mebibytes(per_session.clamp(4 * MIB, GIB))),
            ("maintenance_work_mem", mebibytes(maintenance)),
            ("max_wal_size", mebibytes(wal)),
        ];
        derived.into_iter().map(|(name, value)| (name.to_string(), value)).collect()
    }
}

impl FromStr for MemorySize {
    type Err = BadMemory;
    fn from_str(text: &str) -> Result<Self, BadMemory> {
        let asked = size::parse(text).ok_or_else(|| BadMemory::Form { text: text.chars().take(80).collect() })?;
        match (MEMORY_MIN..=MEMORY_MAX).contains(&asked) {
            true => Ok(Self(asked)),
            false => Err(BadMemory::Bounds { asked }),
        }
    }
}
impl fmt::Display for MemorySize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        size::write(self.0, f)
    }
}
impl Serialize for MemorySize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for MemorySize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Deserialising accepts any memory size: a recorded spec must stay readable, even if a later version has other limits.
        let text = String::deserialize(deserializer)?;
        size::parse(&text).map(Self).ok_or_else(|| serde::de::Error::custom(BadMemory::Form { text }))
    }
}

/// A requested change of a cluster's memory: a size, or `none` to remove the option.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryWanted(pub Option<MemorySize>);

const NONE: &str = "none";

impl FromStr for MemoryWanted {
    type Err = BadMemory;
    fn from_str(text: &str) -> Result<Self, BadMemory> {
        match text.trim().eq_ignore_ascii_case(NONE) {
            true => Ok(Self(None)),
            false => text.parse().map(|size| Self(Some(size))).map_err(|error| match error {
                BadMemory::Form { text } => BadMemory::FormOrNone { text },
                other => other,
            }),
        }
    }
}
impl Serialize for MemoryWanted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Some(size) => size.serialize(serializer),
            None => serializer.serialize_str(NONE),
        }
    }
}
impl<'de> Deserialize<'de> for MemoryWanted {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_can_be_taken_away_again() {
        for (text, wanted) in [("none", None), ("None", None), ("8GB", "8GB".parse().ok())] {
            let read: MemoryWanted = serde_json::from_value(text.into()).unwrap();
            assert_eq!(read, MemoryWanted(wanted), "{text}");
            assert_eq!(serde_json::to_value(read).unwrap().as_str().unwrap().to_lowercase(), text.to_lowercase());
        }
        assert!("no".parse::<MemoryWanted>().unwrap_err().to_string().ends_with("or none"));
        assert!("1MB".parse::<MemoryWanted>().is_err());
    }

    #[test]
    fn a_quarter_is_for_buffers_and_sessions_share_the_rest() {
        let settings = "8GB".parse::<MemorySize>().unwrap().settings(100, None);
        let of = |name: &str| settings[name].as_str();
        assert_eq!((of("shared_buffers"), of("effective_cache_size")), ("2048MB", "6144MB"));
        assert_eq!((of("work_mem"), of("maintenance_work_mem"), of("max_wal_size")), ("20MB", "512MB", "2048MB"));
    }

    #[test]
    fn a_new_cluster_gets_a_quarter_of_a_host_that_has_some() {
        assert_eq!(MemorySize::of_hosts(Bytes(64 * GIB)), "16GB".parse().ok());
        assert_eq!(MemorySize::of_hosts(Bytes(GIB)), None);
    }

    #[test]
    fn little_memory_gives_postgres_own_values_and_a_small_volume_little_wal() {
        let settings = "256MB".parse::<MemorySize>().unwrap().settings(1000, Some(Bytes(2 * GIB)));
        let of = |name: &str| settings[name].as_str();
        assert_eq!((of("shared_buffers"), of("work_mem"), of("max_wal_size")), ("128MB", "4MB", "512MB"));
        for bad in ["8", "100MB", "many"] {
            assert!(bad.parse::<MemorySize>().is_err(), "{bad}");
        }
    }
}
