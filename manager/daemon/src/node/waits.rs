//! Derives the controller's timeouts from `[timing]`, so that they allow for a pause as long as a `suspicion_ms` that is set.

use pgstead_core::Policy;
use pgstead_types::lease::LeaseTimes;
use pgstead_types::timing::TimingConfig;
use std::time::Duration;

pub fn policy(timing: &TimingConfig) -> Policy {
    let policy = configured(timing);
    if std::env::var_os("PGSTEAD_TEST_SHORT_WAITS").is_none() {
        return policy;
    }
    // For tests that would only sit these waits out. The order of the timeouts stays, and no safety rule depends on their lengths.
    let seconds = Duration::from_secs;
    Policy {
        shrink_after: seconds(11),
        cascade_after: seconds(3),
        cascade_pause: seconds(5),
        slow_patience: seconds(8),
        ..policy
    }
}

fn configured(timing: &TimingConfig) -> Policy {
    let (default, suspicion) = (Policy::default(), Duration::from_millis(timing.suspicion_ms()));
    Policy {
        suspicion,
        patience: timing.default_patience(),
        // The paused host may have been the controller's. Its successor then has no report of it.
        first_report: timing.suspicion_ms.map_or(default.first_report, Duration::from_millis),
        home_after: timing.home_after(),
        ..default.outlasting(suspicion)
    }
}

/// Logs a `suspicion_ms` that is set, with its limits. No message tells a node the values of the others.
pub fn announce(timing: &TimingConfig, lease: LeaseTimes) {
    let Some(suspicion_ms) = timing.suspicion_ms else { return };
    tracing::info!(
        suspicion_ms,
        "this wait for a silent host counts only while this node is the controller, and until `pgstead patience` sets one for all"
    );
    if let Some(warning) = lease_warning(suspicion_ms, lease) {
        tracing::warn!("{warning}");
    }
}

fn lease_warning(suspicion_ms: u64, lease: LeaseTimes) -> Option<String> {
    let left = lease.lease.saturating_sub(lease.renew_after());
    (Duration::from_millis(suspicion_ms) > left).then(|| {
        format!(
            "suspicion_ms is {suspicion_ms}, but a pause of over {} ms can end a leader's lease, which stops its Postgres. Use \
             `pgstead patience` instead, which lengthens the lease too",
            left.as_millis()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_wait_that_replaces_a_leader_is_shorter_than_the_one_that_is_set() {
        for ms in [1500, 3000, 8000, 30_000, 600_000] {
            let policy = configured(&TimingConfig { suspicion_ms: Some(ms), ..TimingConfig::default() });
            let Policy { suspicion, cut_patience, hung_patience, promotion_deadline, first_report, .. } = policy;
            for wait in [suspicion, cut_patience, hung_patience, promotion_deadline, first_report] {
                assert!(wait >= Duration::from_millis(ms), "{policy:?}");
            }
            assert!(cut_patience < policy.degrade_after, "{policy:?}");
            assert!(Policy::default().suspicion + policy.mute_patience >= suspicion, "{policy:?}");
        }
    }

    #[test]
    fn the_default_timing_adds_only_the_patience() {
        let expected = Policy { patience: Some(Duration::from_secs(3)), ..Policy::default() };
        assert_eq!(format!("{:?}", configured(&TimingConfig::default())), format!("{expected:?}"));
    }

    #[test]
    fn a_wait_that_outlasts_the_lease_is_warned_of() {
        assert_eq!(lease_warning(8000, LeaseTimes::default()), None);
        assert!(lease_warning(30_000, LeaseTimes::default()).unwrap().contains("over 8000 ms"));
        assert_eq!(lease_warning(30_000, LeaseTimes::of_ms(60_000)), None);
    }
}
