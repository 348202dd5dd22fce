//! The options of a spec that are one of a few words.

use serde::{Deserialize, Serialize};
use std::fmt;

/// What happens to commits when too few standbys are there to have them on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// They wait. Nothing acknowledged is ever lost while one of the `k + 1` copies is left.
    #[default]
    Strict,
    /// They wait as long as a standby could be back in a moment, and are then acknowledged with fewer, visibly.
    Available,
    /// They never wait for a standby.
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

/// Another member leads at once, or the same one after a restart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnLeaderCrash {
    /// Fastest: a standby is there already.
    #[default]
    Failover,
    /// The crashed leader is preferred where it is back within two seconds, twice in ten minutes at most. For clusters whose
    /// leader has a place that others do not have.
    Restart,
}

impl OnLeaderCrash {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Who feeds standbys that are far from the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cascade {
    /// The leader feeds every standby.
    #[default]
    None,
    /// Outside the leader's zone one standby of a zone streams from the leader, and feeds those of its zone without which the
    /// sync set has at least one standby more than a commit needs.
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
