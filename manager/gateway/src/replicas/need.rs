//! The data that a transaction must find on its member.

use pgstead_types::{Lsn, Tick};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Need {
    /// The member must have every commit that was acknowledged before this moment.
    pub(super) since: Option<Tick>,
    /// The session's limit. It sets how often samples are taken.
    pub(super) max_lag: Option<Duration>,
    pub(super) replayed: Option<Lsn>,
}

impl Need {
    /// Any member will do.
    pub const ANY: Self = Self { since: None, max_lag: None, replayed: None };

    /// The need of a transaction that starts now. Make it once, after the request has arrived, and keep it while the request waits.
    /// Without a limit it is [`Self::ANY`], and reads no clock.
    pub fn within(max_lag: Option<Duration>) -> Self {
        max_lag.map_or(Self::ANY, |max_lag| Self::within_at(max_lag, Tick::now()))
    }

    pub(super) fn within_at(max_lag: Duration, now: Tick) -> Self {
        let lag_nanos = u64::try_from(max_lag.as_nanos()).unwrap_or(u64::MAX);
        let since = Tick::from_nanos(now.as_nanos().saturating_sub(lag_nanos));
        Self { since: Some(since), max_lag: Some(max_lag), replayed: None }
    }

    /// Also needs the session's last write. `answered_at` is a moment after the leader's answer to it had arrived.
    pub fn after_write(self, answered_at: Option<Tick>) -> Self {
        Self { since: self.since.max(answered_at), ..self }
    }

    /// Also needs the WAL that a moved session has seen on its old member.
    pub fn having_replayed(self, lsn: Option<Lsn>) -> Self {
        Self { replayed: self.replayed.max(lsn), ..self }
    }
}
