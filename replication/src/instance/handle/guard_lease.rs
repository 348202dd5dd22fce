//! Passes a leader's lease to its guard, which kills Postgres when the lease expires.

use crate::guard::{GuardError, GuardPaths, GuardStatus, LastStop};
use crate::instance::{Instance, InstanceError};
use crate::run::read_last;
use pgstead_types::Tick;
use pgstead_types::report::{PostgresSeen, StopSeen};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The end of the server log in which a crash is looked for. The postmaster logs it before it ends the other sessions.
const SEARCHED_BYTES: u64 = 64 << 10;
/// An older exit may be that of an earlier postmaster.
const EXIT_IS_RECENT: Duration = Duration::from_secs(10);

/// Whether the guard enforces the lease that it was given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeaseEnforcement {
    Enforced,
    /// Nothing kills Postgres when the lease expires. The guard is missing, is too old to know leases, or has refused the lease, for
    /// example because no postmaster runs.
    NotEnforced {
        why: String,
    },
}

impl Instance {
    /// Tells the guard to kill Postgres at `end`, unless the lease is renewed first. `strict` is for a leader that commits without a
    /// standby: a forward jump of the wall clock then kills it too.
    pub async fn set_lease(&self, end: Tick, strict: bool) -> Result<LeaseEnforcement, InstanceError> {
        let none = |why: &str| Ok(LeaseEnforcement::NotEnforced { why: why.to_string() });
        let Some(guard) = self.guard_if_any().await else { return none("no guard runs") };
        match guard.set_lease(Some(end), strict).await {
            Ok(()) => {
                self.lease.store(end.as_nanos(), Ordering::Relaxed);
                Ok(LeaseEnforcement::Enforced)
            }
            Err(GuardError::Refused { why, .. }) => none(&why),
            Err(GuardError::TooOld { .. }) => none("its guard runs an older version; restart the member once"),
            Err(error) => Err(error.into()),
        }
    }

    /// Cancels the guard's lease, if it has one. A Postgres that remains a standby needs no lease.
    pub async fn forget_lease(&self) -> Result<(), InstanceError> {
        if self.lease.swap(0, Ordering::Relaxed) == 0 {
            return Ok(());
        }
        match self.guard_if_any().await {
            Some(guard) => match guard.set_lease(None, false).await {
                Err(GuardError::Refused { .. } | GuardError::TooOld { .. }) => Ok(()),
                done => Ok(done?),
            },
            None => Ok(()),
        }
    }

    /// The end of the lease, as the guard last reported it. A restarted daemon continues from this value.
    pub fn lease_end(&self) -> Option<Tick> {
        let end = self.lease.load(Ordering::Relaxed);
        (end > 0).then(|| Tick::from_nanos(end))
    }

    /// When and why the member's primary stopped, if the guard knows. `seen` is the result of a probe just before.
    /// The guard's answer to that probe is reused, because another request to a hanging guard would delay a failover.
    pub fn last_stop(&self, seen: &PostgresSeen) -> Option<StopSeen> {
        let status = self.last_status.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        // While the primary may run, the guard's last stop is that of an earlier postmaster.
        let may_be_primary = match seen {
            PostgresSeen::Primary(_) => true,
            PostgresSeen::Unresponsive { .. } => status.postmaster.is_some(),
            PostgresSeen::Down { .. } | PostgresSeen::Starting | PostgresSeen::Standby(_) => false,
        };
        let inherited = *self.inherited_stop.lock().unwrap_or_else(PoisonError::into_inner);
        if may_be_primary {
            return None;
        }
        let of_child = crash_signal(&read_last(&GuardPaths::under(&self.config().run_dir).server_log, SEARCHED_BYTES));
        // After the crash of a child, the postmaster refuses logins for a moment before it exits.
        let exits_now = of_child.map(|_| LastStop { at_boottime_ns: Tick::now().as_nanos(), by_lease: false });
        let stop = status.last_stop.or(inherited).or(exits_now)?;
        let ago = Tick::now().since(Tick::from_nanos(stop.at_boottime_ns));
        let own = status.last_exit.filter(|_| !stop.by_lease && ago < EXIT_IS_RECENT).and_then(|exit| exit.signal);
        let signal = of_child.or(own.and_then(|signal| u8::try_from(signal).ok()));
        Some(StopSeen { ago_ms: u64::try_from(ago.as_millis()).unwrap_or(u64::MAX), by_lease: stop.by_lease, signal })
    }

    pub(crate) fn note_guard_status(&self, status: Option<&GuardStatus>) {
        let end = status.and_then(|status| status.lease_end_boottime_ns).unwrap_or(0);
        self.lease.store(end, Ordering::Relaxed);
        *self.last_status.lock().unwrap_or_else(PoisonError::into_inner) = status.cloned();
    }
}

/// The signal that has killed a child of the postmaster since its last promotion. Only the server log has it, and only in English.
fn crash_signal(log: &str) -> Option<u8> {
    let since_promotion = log.rsplit("database system is ready to accept connections").next()?;
    let (_, rest) = since_promotion.split_once(") was terminated by signal ")?;
    rest.split(':').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_crash_since_the_last_promotion_counts() {
        let crash = "LOG:  server process (PID 7) was terminated by signal 9: Killed\nLOG:  shutting down\n";
        assert_eq!(crash_signal(crash), Some(9));
        assert_eq!(crash_signal(&format!("{crash}LOG:  database system is ready to accept connections\n")), None);
    }
}
