//! The patience: how long a leader's host may be silent before its leader is replaced. The record has the operator's choice, and the
//! pauses that hosts have had. The lease follows the choice. It never follows a pause, because safety must not depend on a measurement.

use crate::ids::NodeId;
use crate::lease::LeaseTimes;
use crate::shared_map::SharedMap;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// It outlasts a live migration and most snapshots of a virtual machine.
pub const WAIT_DEFAULT: Duration = Duration::from_secs(3);
/// A shorter time would not outlast two heartbeats. [`Wait::FAST`] serves there.
pub const WAIT_MIN: Duration = Duration::from_secs(1);
pub const WAIT_MAX: Duration = Duration::from_secs(120);
/// A longer silence is an outage, and says nothing about pauses.
pub const PAUSE_MAX: Duration = WAIT_MAX;
/// A pause lengthens the wait up to this time. The default lease allows for no more.
const LEARNED_MAX: Duration = Duration::from_secs(6);
/// Monthly maintenance falls into this time.
const REMEMBERED_FOR: Duration = Duration::from_hours(35 * 24);
/// A pause that is nearly as long as the longest one renews its date, at most this often.
const RENEWED_AFTER: Duration = Duration::from_hours(24);
/// The lease that must be left after a pause, for the next renewal.
const TIME_TO_RENEW: Duration = Duration::from_secs(2);

/// The wait for a silent host, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Wait(pub u64);

impl Wait {
    /// No wait beyond the inquiry, which takes a few tenths of a second on a quiet site.
    pub const FAST: Self = Self(0);

    pub fn of(time: Duration) -> Self {
        Self(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }

    pub const fn time(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl fmt::Display for Wait {
    /// Writes `fast`, or seconds such as `3s` and `4.5s`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::FAST => f.write_str("fast"),
            Self(ms) => write!(f, "{}s", ms as f64 / 1000.0),
        }
    }
}

/// It needs the format version [`crate::record::SITES`].
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Patience {
    /// `None` until an operator has chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chosen: Option<Choice>,
    /// The number of choices so far.
    pub serial: u64,
    /// An earlier, longer choice whose leases may still run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier: Option<Wait>,
    #[serde(skip_serializing_if = "SharedMap::is_empty")]
    pub hosts: SharedMap<NodeId, HostPauses>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Choice {
    pub wait: Wait,
    /// Pauses do not lengthen the wait.
    pub fixed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HostPauses {
    pub longest_ms: u64,
    /// The last time at which the host paused for about that long.
    pub longest_at: WallTime,
    /// The leaders that were replaced while this host had only paused, since it last had no remembered pause.
    pub false_alarms: u32,
}

/// A time in which a controller heard nothing of a host whose daemon kept running. The host stood still, or its line was broken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HostPause {
    pub node: NodeId,
    pub began_at: WallTime,
    pub length_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum PatienceChange {
    Choose {
        choice: Choice,
    },
    /// The leases of all choices before the one with this number have ended.
    EndEarlierLeases {
        serial: u64,
    },
    NotePauses {
        pauses: Vec<HostPause>,
    },
}

impl Patience {
    pub fn pauses_of(&self, node: NodeId, now: WallTime) -> Option<&HostPauses> {
        self.hosts.get(&node).filter(|held| now < held.longest_at.plus(REMEMBERED_FOR))
    }

    /// The wait for this host. `default` applies until an operator has chosen. `None` if `suspicion_ms` applies instead.
    pub fn wait_for(
        &self,
        node: NodeId,
        default: Option<Duration>,
        base: LeaseTimes,
        now: WallTime,
    ) -> Option<Duration> {
        let least = self.chosen.map(|choice| choice.wait.time()).or(default)?;
        let pauses = self.pauses_of(node, now).filter(|_| self.chosen.is_none_or(|choice| !choice.fixed));
        let learned = pauses.map_or(Duration::ZERO, |held| Duration::from_millis(held.longest_ms.div_ceil(200) * 300));
        // A longer wait would be for a leader whose lease has ended.
        let room = self.lease(base).lease.saturating_sub(base.renew_after() + TIME_TO_RENEW);
        Some(least.max(learned.min(room).min(LEARNED_MAX)))
    }

    /// The lease that a controller grants. `base` is the deployment's, which alone sets the pace of renewals and the length of refusals.
    pub fn lease(&self, base: LeaseTimes) -> LeaseTimes {
        lease_for(self.chosen.map(|choice| choice.wait), base)
    }

    /// The longest lease that may still run. A new controller waits it out.
    pub fn longest_lease(&self, base: LeaseTimes) -> LeaseTimes {
        lease_for(self.longest_wait(), base)
    }

    pub(crate) fn longest_wait(&self) -> Option<Wait> {
        self.chosen.map(|choice| choice.wait).max(self.earlier)
    }

    /// Whether the pause would change what is remembered of its host.
    pub fn is_news(&self, pause: &HostPause) -> bool {
        self.pauses_of(pause.node, pause.began_at).is_none_or(|held| {
            let is_alike = pause.length_ms >= held.longest_ms / 4 * 3;
            pause.length_ms > held.longest_ms || (is_alike && pause.began_at >= held.longest_at.plus(RENEWED_AFTER))
        })
    }
}

/// A pause may begin just before a renewal.
fn lease_for(wait: Option<Wait>, base: LeaseTimes) -> LeaseTimes {
    let needed = wait.filter(|wait| *wait != Wait::FAST).map(|wait| wait.time() + base.renew_after() + TIME_TO_RENEW);
    LeaseTimes { lease: base.lease.max(needed.unwrap_or_default()) }
}
