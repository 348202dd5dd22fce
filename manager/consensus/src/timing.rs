//! Raft's times, and the time limits of its calls that follow from them.

use std::time::Duration;

/// The elections must be several times longer than the heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// Between two heartbeats.
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
    /// The longest round trip between two nodes. Zero if every answer comes well within `heartbeat`.
    pub round_trip_max: Duration,
}

impl Default for Timing {
    /// A dead leader is replaced about a second and a half after its last heartbeat.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(900),
            round_trip_max: Duration::from_millis(200),
        }
    }
}

impl Timing {
    /// The timeout for the answer to a heartbeat or a vote request. It stays below the election timeout.
    pub(crate) fn answer_limit(&self) -> Duration {
        (self.round_trip_max * 3 / 2).min(self.election_min * 3 / 4)
    }

    /// The timeout for a batch of entries, which TCP's slow start spreads over several round trips.
    pub(crate) fn append_limit(&self) -> Duration {
        self.election_min + 6 * self.round_trip_max
    }

    /// The timeout for a snapshot of the whole record, which may be a few megabytes on a slow line.
    pub(crate) fn snapshot_limit(&self) -> Duration {
        10 * self.election_max + 60 * self.round_trip_max
    }

    /// An answer may come after the next heartbeat is due.
    pub(crate) fn allows_for_distance(&self) -> bool {
        self.answer_limit() > self.heartbeat
    }
}
