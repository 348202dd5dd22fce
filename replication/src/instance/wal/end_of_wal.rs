//! Finds the end of the WAL on a standby's disk. A member answers a promise with this position.
//!
//! `pg_last_wal_receive_lsn` is NULL until a WAL receiver has run since the start, and then begins at a segment boundary. So it can be
//! behind the WAL on disk. The replay position is the end only when the startup process is waiting for more WAL. The position is therefore
//! the greater of the two, and the replay position counts only while the startup process waits.

use super::timelines;
use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use pgstead_types::{Lsn, Position, Timeline};
use serde::Deserialize;
use std::io;
use std::path::Path;

/// The wait events with which Postgres' startup process shows that it has replayed all valid WAL on disk: the first without a WAL receiver,
/// the second with one. Paused and delayed replay have other wait events.
const AT_THE_END: [&str; 2] = ["RecoveryRetrieveRetryInterval", "RecoveryWalStream"];

/// The wait event of a standby's startup process and its WAL positions, which together show where its WAL ends. The wait event must be read
/// first. Replay that has reached the end stays there, unless the receiver brings more WAL, which `received` then includes.
#[derive(Clone, Debug, Deserialize)]
pub struct WalSeen {
    pub startup_wait: Option<String>,
    pub received: Option<Lsn>,
    pub replayed: Option<Lsn>,
}

/// Two statements for [`Sql::values`]: the startup process's wait event, and then the received and replayed positions as JSON.
pub const STATEMENTS: &str = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'; \
     SELECT json_build_object('received', pg_last_wal_receive_lsn(), 'replayed', pg_last_wal_replay_lsn())";

/// The end of the WAL on disk. `None` while replay has not reached the end and the received position does not show it.
pub fn calc_end_of_wal(seen: &WalSeen) -> Option<Lsn> {
    let at_the_end = seen.startup_wait.as_deref().is_some_and(|wait| AT_THE_END.contains(&wait));
    match (seen.received, seen.replayed) {
        // If the WAL receiver has flushed at least as far as replay, its position is the end of the WAL on disk, because WAL arrives in
        // order.
        (Some(received), Some(replayed)) if received >= replayed => Some(received),
        (Some(_) | None, Some(replayed)) if at_the_end => Some(replayed),
        (Some(_) | None, Some(_) | None) => None,
    }
}

pub fn position_of(seen: &WalSeen, pg_wal: &Path) -> io::Result<Option<Position>> {
    let Some(lsn) = calc_end_of_wal(seen) else { return Ok(None) };
    let timeline: Timeline = timelines::timeline_at(pg_wal, lsn)?;
    Ok(Some(Position { timeline, lsn }))
}

const OBSERVING: &str = "query the WAL position";

pub async fn observe_wal(sql: &Sql) -> Result<WalSeen, InstanceError> {
    parse_wal_seen(sql.values(OBSERVING, STATEMENTS).await?)
}

fn parse_wal_seen(mut values: Vec<Option<String>>) -> Result<WalSeen, InstanceError> {
    let positions = values.pop().flatten().unwrap_or_default();
    let mut seen: WalSeen = serde_json::from_str(&positions)
        .map_err(|error| InstanceError::SqlAnswer { doing: OBSERVING, answer: format!("{positions}: {error}") })?;
    seen.startup_wait = values.pop().flatten();
    Ok(seen)
}

impl Instance {
    /// The end of the WAL on this standby's disk, with its timeline. It is valid for a promise only after [`Instance::cut_upstream`].
    /// `None` means that replay has not reached the end yet, and the caller should ask again.
    pub async fn position(&self) -> Result<Option<Position>, InstanceError> {
        if !self.is_in_recovery().await? {
            return Err(InstanceError::NotAStandby);
        }
        let seen = parse_wal_seen(self.query_kept(OBSERVING, STATEMENTS).await?)?;
        let pg_wal = self.config().pg_wal();
        position_of(&seen, &pg_wal).map_err(InstanceError::file("read", &pg_wal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(wait: &str, received: Option<u64>, replayed: u64) -> WalSeen {
        WalSeen { startup_wait: Some(wait.to_string()), received: received.map(Lsn), replayed: Some(Lsn(replayed)) }
    }

    #[test]
    fn received_wal_counts_though_replay_is_behind() {
        assert_eq!(calc_end_of_wal(&seen("RecoveryApplyDelay", Some(900), 100)), Some(Lsn(900)));
    }

    #[test]
    fn after_a_restart_replay_counts_once_it_is_at_the_end() {
        assert_eq!(calc_end_of_wal(&seen("RecoveryRetrieveRetryInterval", None, 500)), Some(Lsn(500)));
        assert_eq!(calc_end_of_wal(&seen("RecoveryPause", None, 500)), None, "paused is not the end");
        assert_eq!(
            calc_end_of_wal(&WalSeen { startup_wait: None, ..seen("", None, 500) }),
            None,
            "busy is not the end"
        );
    }

    #[test]
    fn a_receiver_that_began_at_its_segment_hides_nothing() {
        assert_eq!(calc_end_of_wal(&seen("RecoveryRetrieveRetryInterval", Some(256), 500)), Some(Lsn(500)));
        assert_eq!(calc_end_of_wal(&seen("WALRead", Some(256), 500)), None);
    }
}
