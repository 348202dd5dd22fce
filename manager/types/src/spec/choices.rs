//! The spec's options with a fixed set of values: `durability`, `on_leader_crash`, `cascade` and `tuning`.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The behaviour of commits when too few standbys are reachable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// Commits wait. No acknowledged commit is lost while one of its `k + 1` copies survives.
    #[default]
    Strict,
    /// Commits wait briefly for a standby to return. Then they continue with fewer standbys, and the cluster is reported as degraded.
    Available,
    /// Commits never wait for a standby.
    Asynchronous,
}

impl Durability {
    pub const fn as_str(self) -> &'static str {
        match self {
            Durability::Strict => "strict",
            Durability::Available => "available",
            Durability::Asynchronous => "asynchronous",
        }
    }
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The reaction to a crash of the leader's Postgres.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnLeaderCrash {
    /// Promote a standby at once. This is the fastest choice.
    #[default]
    Failover,
    /// Prefer the crashed leader if it is back within two seconds, at most twice in ten minutes. Use it if the leader's host is special.
    Restart,
}

impl OnLeaderCrash {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The list of Postgres settings that pgstead chooses for a cluster. See [`super::tuning`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tuning {
    Ssd,
    /// Leaves out the settings that assume fast scattered reads.
    Hdd,
    Off,
}

impl Tuning {
    pub const fn as_str(self) -> &'static str {
        match self {
            Tuning::Ssd => "ssd",
            Tuning::Hdd => "hdd",
            Tuning::Off => "off",
        }
    }
}

/// Whether standbys in other zones use cascading replication.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cascade {
    /// Every standby streams from the leader.
    #[default]
    None,
    /// In each zone except the leader's, one standby streams from the leader and relays WAL to the zone's other standbys.
    /// A standby is cascaded only if the sync set keeps at least one standby more than a commit needs.
    Zone,
}

impl Cascade {
    pub const fn as_str(self) -> &'static str {
        match self {
            Cascade::None => "none",
            Cascade::Zone => "zone",
        }
    }
    pub(super) fn is_none(&self) -> bool {
        *self == Cascade::None
    }
}

impl fmt::Display for Cascade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
