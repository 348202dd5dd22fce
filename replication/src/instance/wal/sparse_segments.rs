//! Lets a standby skip the zeroing of new WAL segments during a change of leader.
//!
//! The first WAL of a new timeline goes into a new segment. Postgres would first write and fsync 16 MiB of zeros, while clients wait for
//! the standby to confirm the epoch. Zeroed segments make later commits faster, so the standby returns to them soon afterwards.

use crate::instance::{Instance, InstanceError};
use std::sync::PoisonError;

impl Instance {
    /// Turns `wal_init_zero` off with the next [`Instance::follow`], for as long as the standby keeps that upstream.
    pub fn allow_sparse_segments(&self) {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).sparse_segments = true;
    }

    /// Turns `wal_init_zero` on again in a running standby. Does nothing if it is on.
    pub async fn end_sparse_segments(&self) -> Result<(), InstanceError> {
        let was_sparse = {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut applied.sparse_segments)
        };
        if was_sparse { self.reload().await } else { Ok(()) }
    }
}
