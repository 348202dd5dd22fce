//! Decides when a token's request may run. A request above the rate waits for its turn, and is refused only if many others wait already.
//! So a script that sends one request at a time is slowed down, and never fails.

use pgstead_types::{AccessTokenId, Tick};
use std::collections::BTreeMap;
use std::time::Duration;

/// One limit of a token on one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rate {
    pub per_second: u32,
    /// The number of requests that a rested token may send at once.
    pub burst: u32,
    /// The number of further requests that may wait. Each holds a connection.
    pub waiting_max: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RateLimits {
    /// Applies to all requests, including changes.
    pub requests: Rate,
    /// Applies to the requests that change something. Each costs at least one Raft entry.
    pub changes: Rate,
}

impl RateLimits {
    /// A request waits at most 2 s, and a change 5 s. Both are far below the timeouts of clients.
    pub const DEFAULT: Self = Self {
        requests: Rate { per_second: 20, burst: 100, waiting_max: 40 },
        changes: Rate { per_second: 2, burst: 20, waiting_max: 10 },
    };
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RequestKind {
    Read,
    Change,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Turn {
    After(Duration),
    /// A refused request uses up nothing.
    Refused,
}

/// The times at which a token has its full bursts again.
#[derive(Clone, Copy, Debug)]
struct Rested {
    requests: Tick,
    changes: Tick,
}

/// The tokens that have used this node lately. It holds only valid tokens, and the record limits their number.
#[derive(Debug, Default)]
pub(crate) struct Turns(BTreeMap<AccessTokenId, Rested>);

impl Turns {
    pub(crate) fn take(&mut self, limits: &RateLimits, token: AccessTokenId, kind: RequestKind, now: Tick) -> Turn {
        if !self.0.contains_key(&token) {
            self.0.retain(|_, rested| rested.requests.max(rested.changes) > now);
        }
        let rested = self.0.entry(token).or_insert(Rested { requests: now, changes: now });
        let as_change = match kind {
            RequestKind::Read => Some((Duration::ZERO, rested.changes)),
            RequestKind::Change => limits.changes.next(rested.changes, now),
        };
        let Some(((wait, requests), (wait_as_change, changes))) =
            limits.requests.next(rested.requests, now).zip(as_change)
        else {
            return Turn::Refused;
        };
        *rested = Rested { requests, changes };
        Turn::After(wait.max(wait_as_change))
    }
}

impl Rate {
    /// The wait of one more request, and the time at which the token is rested after it. `None` if too many requests wait.
    fn next(&self, rested: Tick, now: Tick) -> Option<(Duration, Tick)> {
        let interval = Duration::from_secs(1) / self.per_second.max(1);
        let rested = rested.max(now) + interval;
        let wait = rested.since(now).saturating_sub(interval * self.burst);
        (wait <= interval * self.waiting_max).then_some((wait, rested))
    }
}

#[cfg(test)]
mod tests {
    use super::RequestKind::{Change, Read};
    use super::*;
    use proptest::prelude::{ProptestConfig, any, prop, prop_assert, proptest};

    const CI: AccessTokenId = AccessTokenId::from_u128(1);
    const AT_ONCE: Turn = Turn::After(Duration::ZERO);

    /// Sends 200 requests in one instant, and counts those that run at once, wait, and are refused.
    fn flood(turns: &mut Turns, token: AccessTokenId, kind: RequestKind, at_ms: u64) -> [usize; 3] {
        let all =
            Vec::from_iter((0..200).map(|_| turns.take(&RateLimits::DEFAULT, token, kind, Tick::from_millis(at_ms))));
        let count = |wanted: Turn| all.iter().filter(|turn| **turn == wanted).count();
        [count(AT_ONCE), 200 - count(AT_ONCE) - count(Turn::Refused), count(Turn::Refused)]
    }

    #[test]
    fn a_flood_gets_the_burst_then_the_queue_and_harms_no_other_token() {
        let mut turns = Turns::default();
        assert_eq!(flood(&mut turns, CI, Change, 0), [20, 10, 170]);
        assert_eq!(flood(&mut turns, CI, Read, 0), [70, 40, 90], "only the admitted changes count as requests");
        assert_eq!(flood(&mut turns, AccessTokenId::from_u128(2), Read, 0), [100, 40, 60]);
        assert_eq!(
            flood(&mut turns, CI, Change, 1000),
            [0, 2, 198],
            "there is room again after the second of Retry-After"
        );
        assert_eq!(flood(&mut turns, AccessTokenId::from_u128(3), Read, 3_600_000), [100, 40, 60]);
        assert_eq!(turns.0.len(), 1, "rested tokens are forgotten");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_script_that_waits_for_each_answer_is_never_refused_and_keeps_to_the_rates(
            script in prop::collection::vec((any::<bool>(), 0..20_u64), 0..500),
        ) {
            let (mut turns, mut now, mut changes) = (Turns::default(), Tick::from_millis(0), 0);
            for ((is_change, pause_ms), requests) in script.into_iter().zip(1..) {
                let kind = if is_change { Change } else { Read };
                let Turn::After(wait) = turns.take(&RateLimits::DEFAULT, CI, kind, now) else { panic!("refused") };
                (now, changes) = (now + wait, changes + u64::from(is_change));
                prop_assert!(requests <= 100 + now.as_millis() / 50 && changes <= 20 + now.as_millis() / 500);
                now = now + Duration::from_millis(pause_ms);
            }
        }
    }
}
