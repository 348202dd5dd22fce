//! The table `[timing]` of a node's configuration and of a drill.

use crate::lease::{LEASE_MS_DEFAULT, LEASE_MS_MAX, LEASE_MS_MIN, SILENCE_MS_DEFAULT};
use crate::patience::{Patience, WAIT_DEFAULT};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A region that has just returned often fails again within this time. Each return pauses all writes.
pub const HOME_AFTER_MS_DEFAULT: u64 = 60_000;

/// Times in milliseconds. The defaults work with round trips of up to 300 ms between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TimingConfig {
    /// The interval at which a node reports to the controller when nothing has changed.
    pub heartbeat_ms: u64,
    /// The interval at which a node probes a member's Postgres when nothing signals a change.
    pub probe_ms: u64,
    /// The interval of Raft's heartbeats. The round trip between two nodes may take at most twice this time.
    pub raft_heartbeat_ms: u64,
    pub raft_election_ms_min: u64,
    pub raft_election_ms_max: u64,
    /// A fixed wait for a silent node, in place of the default patience. The controller's value counts, until a patience is chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspicion_ms: Option<u64>,
    /// How long primaries may run without an answer from the controller. `pgstead init` records it for the whole deployment.
    pub lease_ms: u64,
    /// How long a standby in a home region must have streamed before the leader returns there. The default is 60000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home_after_ms: Option<u64>,
}

impl Default for TimingConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 500,
            probe_ms: 1000,
            raft_heartbeat_ms: 150,
            raft_election_ms_min: 600,
            raft_election_ms_max: 900,
            suspicion_ms: None,
            lease_ms: LEASE_MS_DEFAULT,
            home_after_ms: None,
        }
    }
}

impl TimingConfig {
    /// The times that apply under the record's patience. An operator's choice replaces `suspicion_ms`.
    pub fn under(self, patience: &Patience) -> Self {
        Self { suspicion_ms: self.suspicion_ms.filter(|_| patience.chosen.is_none()), ..self }
    }
    /// The patience until an operator has chosen one. `None` if `suspicion_ms` is the whole wait.
    pub fn default_patience(&self) -> Option<Duration> {
        self.suspicion_ms.is_none().then_some(WAIT_DEFAULT)
    }
    pub fn suspicion_ms(&self) -> u64 {
        self.suspicion_ms.unwrap_or_else(|| (3 * self.heartbeat_ms).max(SILENCE_MS_DEFAULT))
    }
    pub fn check(&self) -> Result<(), String> {
        if !(50..=10_000).contains(&self.heartbeat_ms) || !(50..=10_000).contains(&self.probe_ms) {
            return Err("timing: heartbeat_ms and probe_ms must be between 50 and 10000".to_string());
        }
        let (ms, least) = (self.suspicion_ms(), (3 * self.heartbeat_ms).max(1000));
        if ms < least {
            return Err(format!(
                "timing: suspicion_ms is {ms}; expected at least {least}. The minimum is three times heartbeat_ms, and never below 1000"
            ));
        }
        if !(LEASE_MS_MIN..=LEASE_MS_MAX).contains(&self.lease_ms) || self.lease_ms < 4 * self.heartbeat_ms {
            return Err(format!(
                "timing: lease_ms must be between {LEASE_MS_MIN} and {LEASE_MS_MAX} and at least four heartbeats"
            ));
        }
        if self.home_after_ms.is_some_and(|ms| !(1000..=3_600_000).contains(&ms)) {
            return Err("timing: home_after_ms must be between 1000 and 3600000".to_string());
        }
        let elections = self.raft_election_ms_min..self.raft_election_ms_max;
        if elections.is_empty() || self.raft_election_ms_min < self.raft_heartbeat_ms.saturating_mul(3) {
            return Err(
                "timing: raft_election_ms_min must be at least three raft_heartbeat_ms and below raft_election_ms_max"
                    .to_string(),
            );
        }
        Ok(())
    }
    pub fn home_after(&self) -> Duration {
        Duration::from_millis(self.home_after_ms.unwrap_or(HOME_AFTER_MS_DEFAULT))
    }
    pub fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }
    /// The longest network round trip between two nodes that the configured Raft heartbeat allows for.
    pub fn round_trip_max(&self) -> Duration {
        Duration::from_millis(self.raft_heartbeat_ms.saturating_mul(2))
    }
    /// Says which `[timing]` keys to raise if the measured round trip between two nodes is too long for them. An eighth more than the limit
    /// is tolerated, because a measurement includes the work of both hosts.
    pub fn check_round_trip(&self, round_trip: Duration) -> Result<(), String> {
        let limit = self.round_trip_max();
        if round_trip <= limit.saturating_add(limit / 8) {
            return Ok(());
        }
        let heartbeat_ms = round_trip.as_millis().div_ceil(100) * 50;
        Err(format!(
            "the round trip takes {} ms, and [timing] in node.toml allows for {} ms. On every node, raise raft_heartbeat_ms to \
             {heartbeat_ms}, with raft_election_ms_min at least {} and raft_election_ms_max at least {}. Then restart the daemons",
            round_trip.as_millis(),
            limit.as_millis(),
            4 * heartbeat_ms,
            6 * heartbeat_ms
        ))
    }
    pub fn probe(&self) -> Duration {
        Duration::from_millis(self.probe_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_trip_beyond_the_limit_gets_values_that_allow_for_it() {
        let (default, far) = (TimingConfig::default(), Duration::from_millis(480));
        assert_eq!(default.check_round_trip(Duration::from_millis(310)), Ok(()));
        let advice = default.check_round_trip(far).unwrap_err();
        for part in ["takes 480 ms", "for 300 ms", "raft_heartbeat_ms to 250", "min at least 1000", "max at least 1500"]
        {
            assert!(advice.contains(part), "{advice}");
        }
        let raised =
            TimingConfig { raft_heartbeat_ms: 250, raft_election_ms_min: 1000, raft_election_ms_max: 1500, ..default };
        assert_eq!((raised.check(), raised.check_round_trip(far)), (Ok(()), Ok(())));
    }
}
