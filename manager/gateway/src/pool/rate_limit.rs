//! Limits the transactions per second of a role, over all its sessions at this gateway. A limit delays only the start of a
//! transaction, so a delayed session holds no lock and no shared backend.

use crate::routing_table::Cluster;
use pgstead_types::{ClusterId, Tick};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// A role that has been quiet may start the transactions of this long a time at once.
const BURST: Duration = Duration::from_secs(1);

/// The limits of all roles. Only roles with a limit in the spec have an entry.
#[derive(Default)]
pub struct RateLimits {
    roles: Mutex<HashMap<(ClusterId, String), Arc<RateLimit>>>,
}

impl RateLimits {
    /// The role's limit in these routes. A session asks at its login and after each change of the routes.
    pub fn of_role(&self, cluster: &Cluster, role: &str) -> Option<Arc<RateLimit>> {
        let per_second = cluster.route.sessions.roles.get(role)?.transactions_per_second?;
        let mut roles = self.roles.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (cluster.route.cluster, role.to_string());
        if let Some(limit) = roles.get(&key).filter(|limit| limit.per_second == per_second) {
            return Some(limit.clone());
        }
        let limit = Arc::new(RateLimit::new(per_second));
        roles.insert(key, limit.clone());
        Some(limit)
    }

    /// Drops the limits of clusters that have left the routes.
    pub fn retain_clusters(&self, exists: impl Fn(ClusterId) -> bool) {
        self.roles.lock().unwrap_or_else(PoisonError::into_inner).retain(|(cluster, _), _| exists(*cluster));
    }
}

/// One role's limit. Turns are given in the order of the requests.
pub struct RateLimit {
    per_second: u32,
    /// The time up to which all turns are taken.
    taken_until_ns: AtomicU64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Turn {
    Now,
    After(Duration),
    /// The turn would come too late, so none was taken. The request fails with `53300` and [`RateLimit::refusal`].
    Refused,
}

impl RateLimit {
    fn new(per_second: u32) -> Self {
        Self { per_second, taken_until_ns: AtomicU64::new(0) }
    }

    /// Takes the next turn for one transaction. `wait_max` is the spec's `pool_wait`.
    pub fn take_turn(&self, now: Tick, wait_max: Duration) -> Turn {
        let interval = Duration::from_secs(1) / self.per_second.max(1);
        let end_of_turn = |taken_until| Tick::from_nanos(taken_until).max(now) + interval;
        let wait = |taken_until| end_of_turn(taken_until).since(now + BURST);
        let taken = self.taken_until_ns.try_update(Ordering::Relaxed, Ordering::Relaxed, |taken_until| {
            (wait(taken_until) <= wait_max).then(|| end_of_turn(taken_until).as_nanos())
        });
        match taken.map(wait) {
            Ok(Duration::ZERO) => Turn::Now,
            Ok(wait) => Turn::After(wait),
            Err(_) => Turn::Refused,
        }
    }

    /// The message for a request that got no turn.
    pub fn refusal(&self, role: &str) -> String {
        format!(
            "role \"{role}\" may start {} transactions per second, and too many are waiting; try again later, or raise \
             transactions_per_second",
            self.per_second
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MAX: Duration = Duration::from_millis(500);

    #[test]
    fn a_burst_passes_then_turns_are_spaced_then_refused() {
        let (limit, now) = (RateLimit::new(4), Tick::from_millis(10_000));
        let turns: Vec<Turn> = (0..8).map(|_| limit.take_turn(now, WAIT_MAX)).collect();
        let after = |ms| Turn::After(Duration::from_millis(ms));
        assert_eq!(turns[..4], [Turn::Now; 4]);
        assert_eq!(turns[4..], [after(250), after(500), Turn::Refused, Turn::Refused]);
        // The refused requests took no turn.
        assert_eq!(limit.take_turn(now + WAIT_MAX, WAIT_MAX), after(250));
    }

    #[test]
    fn a_long_pause_earns_only_one_burst() {
        let (limit, now) = (RateLimit::new(100), Tick::from_millis(3_600_000));
        let passed = (0..1000).filter(|_| limit.take_turn(now, Duration::ZERO) == Turn::Now).count();
        assert_eq!(passed, 100);
    }
}
