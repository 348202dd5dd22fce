//! Lets a standby that has had no WAL for a minute look for it less often, because Postgres logs two records for each attempt.
//! Each attempt also reads a page, which at the quick pace would make a stuck recovery look like one that goes on.
//!
//! No failover waits for the slow pace. A promise, a promotion, a new upstream and a start each bring the quick pace back in the
//! configuration that they write anyway, and its reload ends Postgres' wait.

use super::applied_config::Applied;
use crate::instance::{Instance, InstanceError};
use pgstead_types::report::PostgresSeen;
use pgstead_types::{Lsn, Tick};
use std::sync::PoisonError;
use std::time::Duration;

/// Longer than an ordinary failover or restart, which thus never meet the slow pace.
const SLOW_AFTER: Duration = Duration::from_secs(60);

impl Applied {
    /// `stands_at` is the position of replay if the standby has no stream. Returns whether the pace has changed.
    fn note_wal(&mut self, now: Tick, stands_at: Option<Lsn>) -> bool {
        let since = self.starved.filter(|(_, at)| Some(*at) == stands_at).map_or(now, |(since, _)| since);
        self.starved = stands_at.map(|at| (since, at));
        let slowly = now.since(since) >= SLOW_AFTER;
        std::mem::replace(&mut self.retries_slowly, slowly) != slowly
    }
}

impl Instance {
    pub(crate) async fn fit_retry_pace(&self, seen: &PostgresSeen) -> Result<(), InstanceError> {
        let stands_at = match seen {
            PostgresSeen::Standby(standby) if standby.receiver.is_some_and(|receiver| receiver.streaming) => None,
            PostgresSeen::Standby(standby) => Some(standby.replayed),
            // Its position is not known yet. Any real one ends the slow pace.
            PostgresSeen::Starting => Some(Lsn(0)),
            PostgresSeen::Primary(_) | PostgresSeen::Down { .. } | PostgresSeen::Unresponsive { .. } => return Ok(()),
        };
        // A change that is in progress decides about the upstream itself.
        let Ok(_changing) = self.changing.try_lock() else { return Ok(()) };
        let has_changed = {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            // A head has a slower pace already, and its WAL may come in files.
            let is_head = applied.wanted.upstream.as_ref().is_some_and(|follow| follow.source.is_some());
            applied.seen.as_ref() == Some(&applied.wanted)
                && applied.note_wal(Tick::now(), stands_at.filter(|_| !is_head))
        };
        if has_changed { self.load_pace().await } else { Ok(()) }
    }

    /// Begins the slow pace at once, for a standby that has all the WAL of a sealed leader.
    pub async fn expect_no_wal(&self, seen: &PostgresSeen) -> Result<(), InstanceError> {
        let PostgresSeen::Standby(standby) = seen else { return Ok(()) };
        // It counts as starved since the host's start.
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).starved = Some((Tick::default(), standby.replayed));
        self.fit_retry_pace(seen).await
    }

    /// Call it before you give Postgres files of WAL to find. The caller holds `changing`.
    pub(crate) async fn retry_quickly(&self) -> Result<(), InstanceError> {
        let was_slow = self.applied.lock().unwrap_or_else(PoisonError::into_inner).end_slow_retries();
        if was_slow { self.load_pace().await } else { Ok(()) }
    }

    async fn load_pace(&self) -> Result<(), InstanceError> {
        self.write_config(self.wanted(), false).await?;
        self.signal_reload().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::handle::applied_config::DynamicConfig;
    use pgstead_types::report::ClientAccess;

    fn slowed() -> (Applied, Tick) {
        let (wanted, start) = (DynamicConfig::at_start(ClientAccess::Open), Tick::default());
        let mut applied = Applied::fresh(&wanted, Some(&wanted));
        let changes = [0, 59, 60, 61].map(|s| applied.note_wal(start + Duration::from_secs(s), Some(Lsn(7))));
        assert_eq!((changes, applied.retries_slowly), ([false, false, true, false], true));
        (applied, start + SLOW_AFTER * 2)
    }

    #[test]
    fn retries_are_slow_only_until_wal_arrives_or_the_role_changes() {
        for stands_at in [None, Some(Lsn(8))] {
            let (mut applied, now) = slowed();
            assert!(applied.note_wal(now, stands_at) && !applied.retries_slowly);
        }
        let (mut applied, now) = slowed();
        applied.want(DynamicConfig::at_start(ClientAccess::Open));
        assert!(applied.retries_slowly);
        applied.want(DynamicConfig::at_start(ClientAccess::Holding));
        assert!(!applied.retries_slowly && !applied.note_wal(now, Some(Lsn(7))));
    }
}
