//! Decides when the next sample is due, from what sessions have asked for lately.

use super::need::Need;
use pgstead_types::{Lsn, Tick};
use std::time::Duration;

/// Samples stop, and their connections close, this long after the last session has asked.
const LINGER: Duration = Duration::from_secs(30);
/// With four samples per `max_lag`, a standby that lags by less than half of it is always known to be fresh.
const SAMPLES_PER_LAG: u32 = 4;
/// A smaller `max_lag` than four such periods is served by samples on request, like 0.
const PERIOD_MIN: Duration = Duration::from_millis(25);
const PERIOD_MAX: Duration = Duration::from_secs(1);
/// While a transaction waits, a standby that is behind is asked again after this pause.
const POLL: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Due {
    Now,
    After(Duration),
    /// No session needs samples any more.
    Never,
}

#[derive(Default)]
pub struct Demand {
    leader_until: Tick,
    standbys_until: Tick,
    /// The shortest period that a session needs, and when it last asked.
    period: Option<(Duration, Tick)>,
    /// The needs of the transactions that wait, and the end of the last wait.
    since: Option<Tick>,
    replayed: Option<Lsn>,
    waits_until: Tick,
}

impl Demand {
    /// Notes a need. Returns whether a sample may be due earlier than before.
    pub fn note(&mut self, need: Need, waits_until: Option<Tick>, now: Tick) -> bool {
        let before = (self.period(now), self.since, self.awaited_lsn(now), now < self.waits_until);
        self.standbys_until = now + LINGER;
        if need.since.is_some() {
            self.leader_until = now + LINGER;
        }
        let period = need.max_lag.map(|lag| lag / SAMPLES_PER_LAG);
        if let Some(period) = period.filter(|period| (PERIOD_MIN..=before.0).contains(period)) {
            self.period = Some((period, now));
        }
        if let Some(until) = waits_until {
            self.since = self.since.max(need.since);
            self.replayed = self.awaited_lsn(now).max(need.replayed);
            self.waits_until = self.waits_until.max(until);
        }
        before != (self.period(now), self.since, self.awaited_lsn(now), now < self.waits_until)
    }

    /// Keeps the samples coming without a session, at the longest period.
    pub fn prolong(&mut self, now: Tick) {
        (self.leader_until, self.standbys_until) = (now + LINGER, now + LINGER);
    }

    pub fn awaited_lsn(&self, now: Tick) -> Option<Lsn> {
        self.replayed.filter(|_| now < self.waits_until)
    }

    /// All transactions that arrive during one sample share the next one.
    pub fn of_leader(&self, asked_at: Option<Tick>, now: Tick) -> Due {
        let is_awaited = self.since > asked_at;
        due(self.leader_until, asked_at, if is_awaited { Duration::ZERO } else { self.period(now) }, now)
    }

    pub fn of_standby(&self, asked_at: Option<Tick>, now: Tick) -> Due {
        due(self.standbys_until, asked_at, self.period(now), now)
    }

    pub fn of_standby_behind(&self, asked_at: Option<Tick>, now: Tick) -> Due {
        due(self.standbys_until, asked_at, if now < self.waits_until { POLL } else { self.period(now) }, now)
    }

    fn period(&self, now: Tick) -> Duration {
        self.period.filter(|(_, at)| now.since(*at) < LINGER).map_or(PERIOD_MAX, |(period, _)| period)
    }
}

fn due(until: Tick, asked_at: Option<Tick>, period: Duration, now: Tick) -> Due {
    match asked_at.map(|at| (at + period).since(now)) {
        _ if now >= until => Due::Never,
        Some(left) if !left.is_zero() => Due::After(left),
        _ => Due::Now,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Tick {
        Tick::from_millis(100_000 + ms)
    }
    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn samples_follow_the_smallest_lag_and_stop_after_the_last_request() {
        let mut demand = Demand::default();
        assert_eq!((demand.of_leader(None, at(0)), demand.of_standby(None, at(0))), (Due::Never, Due::Never));
        assert!(demand.note(Need::within_at(ms(400), at(0)), None, at(0)));
        assert!(!demand.note(Need::within_at(ms(2000), at(10)), None, at(10)));
        assert_eq!(demand.of_leader(None, at(10)), Due::Now);
        assert_eq!(demand.of_leader(Some(at(10)), at(30)), Due::After(ms(80)));
        demand.note(Need::within_at(ms(2000), at(31_000)), None, at(31_000));
        assert_eq!(demand.of_standby(Some(at(31_000)), at(31_000)), Due::After(ms(500)));
        assert_eq!(demand.of_leader(Some(at(31_000)), at(61_000)), Due::Never);
    }

    #[test]
    fn prolonged_samples_outlast_the_last_request_at_the_longest_period() {
        let mut demand = Demand::default();
        demand.note(Need::within_at(ms(400), at(0)), None, at(0));
        let now = at(60_000);
        demand.prolong(now);
        assert_eq!([demand.of_leader(Some(now), now), demand.of_standby(Some(now), now)], [Due::After(PERIOD_MAX); 2]);
    }

    #[test]
    fn waiting_transactions_share_one_new_sample() {
        let mut demand = Demand::default();
        for arrives in [5, 6] {
            assert!(demand.note(Need::within_at(ms(0), at(arrives)), Some(at(arrives + 100)), at(arrives)));
        }
        assert_eq!(demand.of_leader(Some(at(4)), at(7)), Due::Now);
        assert_eq!(demand.of_leader(Some(at(7)), at(7)), Due::After(PERIOD_MAX));
        assert_eq!(demand.of_standby_behind(Some(at(7)), at(7)), Due::After(POLL));
        assert_eq!(demand.of_standby_behind(Some(at(106)), at(106)), Due::After(PERIOD_MAX));
    }

    #[test]
    fn a_moved_session_needs_no_sample_of_the_leader() {
        let mut demand = Demand::default();
        demand.note(Need::ANY.having_replayed(Some(Lsn(9))), Some(at(100)), at(0));
        assert_eq!((demand.of_leader(None, at(0)), demand.of_standby(None, at(0))), (Due::Never, Due::Now));
        assert_eq!((demand.awaited_lsn(at(99)), demand.awaited_lsn(at(100))), (Some(Lsn(9)), None));
    }
}
