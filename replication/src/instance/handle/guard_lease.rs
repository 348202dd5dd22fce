//! Passes a leader's lease to its guard, which kills Postgres when the lease expires.

use crate::guard::{GuardError, GuardStatus};
use crate::instance::{Instance, InstanceError};
use pgstead_types::Tick;
use pgstead_types::report::{PostgresSeen, StopSeen};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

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
        let stop = status.last_stop.or(inherited).filter(|_| !may_be_primary)?;
        let ago = Tick::now().since(Tick::from_nanos(stop.at_boottime_ns));
        Some(StopSeen { ago_ms: u64::try_from(ago.as_millis()).unwrap_or(u64::MAX), by_lease: stop.by_lease })
    }

    pub(crate) fn note_guard_status(&self, status: Option<&GuardStatus>) {
        let end = status.and_then(|status| status.lease_end_boottime_ns).unwrap_or(0);
        self.lease.store(end, Ordering::Relaxed);
        *self.last_status.lock().unwrap_or_else(PoisonError::into_inner) = status.cloned();
    }
}
