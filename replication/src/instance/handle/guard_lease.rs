//! Passes a leader's lease to its guard, which kills Postgres when the lease expires.

use crate::guard::{GuardError, GuardStatus};
use crate::instance::{Instance, InstanceError};
use pgstead_types::Tick;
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

    pub(crate) fn note_lease(&self, status: Option<&GuardStatus>) {
        let end = status.and_then(|status| status.lease_end_boottime_ns).unwrap_or(0);
        self.lease.store(end, Ordering::Relaxed);
    }
}
