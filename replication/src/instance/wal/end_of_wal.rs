//! Finds the end of the WAL on a standby's disk. A member answers a promise with this position.
//!
//! `pg_last_wal_receive_lsn` is NULL until a WAL receiver has run since the start, and then begins at a segment boundary. So it can be
//! behind the WAL on disk. The replay position is the end only when the startup process is waiting for more WAL. The position is therefore
//! the greater of the two, and the replay position counts only while the startup process waits.

use super::record_reader::{Next, RecordReader};
use super::timelines;
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceError};
use pgstead_types::report::wal_marks::Replay;
use pgstead_types::{Lsn, Position, Timeline};
use serde::Deserialize;
use std::io;
use std::path::Path;
use std::sync::PoisonError;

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

impl WalSeen {
    fn is_at_the_end(&self) -> bool {
        self.startup_wait.as_deref().is_some_and(|wait| AT_THE_END.contains(&wait))
    }

    /// Whether a WAL receiver may have received nothing since the start. The first request for a stream sets the received position to the
    /// start of a segment, and no segment is smaller than 1 MiB.
    pub fn may_be_recovered(&self) -> bool {
        self.received.is_none_or(|received| received.0.is_multiple_of(1 << 20))
    }
}

/// How much WAL one probe reads itself. It takes a fraction of the probe's time limit.
const SCAN_BYTES_MAX: u64 = 64 << 20;

/// Two statements for [`Sql::values`]: the startup process's wait event, and then the received and replayed positions as JSON.
/// The view `pg_stat_activity` would wait for a lock on `pg_authid`.
pub const STATEMENTS: &str = "SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'; \
     SELECT json_build_object('received', pg_last_wal_receive_lsn(), 'replayed', pg_last_wal_replay_lsn())";

/// The end of the WAL on disk. `None` while replay has not reached the end and the received position does not show it.
pub fn calc_end_of_wal(seen: &WalSeen) -> Option<Lsn> {
    let at_the_end = seen.is_at_the_end();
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
        if self.is_locked_standby().await {
            return Ok(self.scan_wal().await?.map(|(end, _)| end));
        }
        if !self.is_in_recovery().await? {
            return Err(InstanceError::NotAStandby);
        }
        let seen = parse_wal_seen(self.query_kept(OBSERVING, STATEMENTS).await?)?;
        let pg_wal = self.config().pg_wal();
        position_of(&seen, &pg_wal).map_err(InstanceError::file("read", &pg_wal))
    }

    /// The state of replay on a standby without a WAL receiver. Postgres says where replay stands, and the next record on disk shows
    /// whether WAL is missing there. `None` if either is unknown.
    pub(crate) async fn observe_replay(&self, seen: &WalSeen, position: Option<Position>) -> Option<Replay> {
        // Only a promotion ends this wait.
        if seen.startup_wait.as_deref() == Some("RecoveryApplyDelay") {
            return None;
        }
        let (Some(position), Some(replayed)) = (position, seen.replayed) else { return Some(Replay::Continues) };
        let is_behind = replayed < position.lsn;
        if !seen.is_at_the_end() {
            return is_behind.then_some(Replay::Continues);
        }
        let (pg_wal, segment_bytes) = (self.config().pg_wal(), self.segment_bytes().await.ok()?);
        let path = pg_wal.clone();
        let next = on_disk("read", &path, move || {
            let reader =
                RecordReader::open(&pg_wal, position.timeline, Lsn(replayed.0.saturating_sub(1)), segment_bytes)?;
            reader.map(|mut reader| reader.next(replayed)).transpose()
        });
        Some(match next.await.ok()?? {
            // The receiver's last flush came after the startup process had looked.
            Next::Record { .. } if is_behind => Replay::Continues,
            Next::Record { .. } => Replay::Ended { readable: replayed },
            Next::End { readable } => Replay::Ended { readable },
        })
    }

    /// Finds the end of the intact WAL without a session, and how far an unfinished record after it reaches. No WAL receiver may run.
    /// `None` means that more is left to read, and the caller should ask again.
    pub(crate) async fn scan_wal(&self) -> Result<Option<(Position, Lsn)>, InstanceError> {
        let (control, pg_wal) = (self.control_data().await?, self.config().pg_wal());
        let scanned = *self.scanned.lock().unwrap_or_else(PoisonError::into_inner);
        let from = scanned.max(control.checkpoint);
        let scan = move || {
            // The first segment of a newer timeline may have been cut short before the fork.
            let mut furthest = None;
            for newest in timelines::with_segments(&pg_wal)?.into_iter().filter(|it| *it >= control.timeline) {
                let known = Lsn(from.0.saturating_sub(1));
                let Some(mut reader) = RecordReader::open(&pg_wal, newest, known, control.segment_bytes)? else {
                    continue;
                };
                let mut end = from;
                let readable = loop {
                    match if end == control.checkpoint { reader.at(end)? } else { reader.next(end)? } {
                        Next::Record { end: next } if next.0 - from.0 > SCAN_BYTES_MAX => break (next, None),
                        Next::Record { end: next } => end = next,
                        Next::End { readable } => break (end, Some(readable)),
                    }
                };
                furthest = furthest.max(Some(readable));
            }
            let (end, readable) =
                furthest.ok_or_else(|| io::Error::other("it has no segment that pgstead can read"))?;
            Ok((Position { timeline: timelines::timeline_at(&pg_wal, end)?, lsn: end }, readable))
        };
        let (end, readable) = on_disk("read", &self.config().pg_wal(), scan).await?;
        *self.scanned.lock().unwrap_or_else(PoisonError::into_inner) = end.lsn;
        Ok(readable.map(|readable| (end, readable)))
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
