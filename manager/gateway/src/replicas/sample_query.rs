//! The session in which the gateway asks a member for its position in the WAL. It runs as the gateway's own role, and takes no
//! transaction id.

use super::freshness::{LeaderSample, StandbySample};
use crate::connections::member::{self, ConnectError, Member};
use crate::protocol::wire::{encode_message, error_field, split_message};
use crate::tls::signer::{Signer, Subject};
use crate::tls::stream::TlsStream;
use pgstead_types::spec::GATEWAY_ROLE;
use pgstead_types::{Lsn, Timeline};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// It fails on a member that is in recovery. The statement's snapshot is taken before the WAL positions are read.
const LEADER_QUERY: &str = "SELECT concat_ws(' ', left(pg_walfile_name(pg_current_wal_lsn()), 8), pg_current_wal_insert_lsn(), \
    pg_current_wal_flush_lsn(), pg_snapshot_xmax(pg_current_snapshot()), (SELECT count(*) FROM pg_snapshot_xip(pg_current_snapshot())), \
    (extract(epoch FROM current_setting('wal_writer_delay')::interval) * 1000)::int, current_setting('wal_block_size'))";
/// It returns no row on a primary. The timeline needs the role `pg_read_all_stats`.
const STANDBY_QUERY: &str = "SELECT concat_ws(' ', pg_last_wal_replay_lsn(), \
    (SELECT received_tli FROM pg_stat_get_wal_receiver() WHERE status = 'streaming')) WHERE pg_is_in_recovery()";
const ROLE_QUERY: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN 'standby ' || pg_last_wal_replay_lsn() \
    ELSE 'primary ' || pg_current_wal_flush_lsn() END";
/// The connection slots that are free for roles other than superusers.
const FREE_SLOTS_QUERY: &str = "SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int \
    - count(*) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'";
/// `pg_rewind` needs two connections to the leader.
const FREE_SLOTS_MIN: i64 = 2;

/// An answer normally has less than 1 KiB.
const ANSWER_BYTES_MAX: usize = 64 * 1024;
const CLOSE_DEADLINE: Duration = Duration::from_millis(100);
/// The longer of the two headers of a WAL page.
const PAGE_HEADER_BYTES_MAX: u64 = 40;

#[derive(Debug, thiserror::Error)]
pub enum SampleError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{0}")]
    Refused(String),
    #[error("the member's answer does not fit its role in the routes")]
    Unexpected,
    #[error("the member closed the connection, or did not answer in time")]
    Lost,
    #[error("the leader has too few free connection slots; raise max_connections")]
    Full,
}

pub struct SampleSession {
    stream: TlsStream,
    member: Member,
    unread: Vec<u8>,
}

impl SampleSession {
    pub async fn open(member: &Member, signer: &Signer) -> Result<Self, SampleError> {
        let stream = member::connect(&member.showing(signer, Subject::Gateway)?).await?;
        let mut session = Self { stream, member: member.clone(), unread: Vec::new() };
        let parameters = format!(
            "user\0{GATEWAY_ROLE}\0database\0postgres\0application_name\0{GATEWAY_ROLE}\0\
             search_path\0pg_catalog\0client_encoding\0UTF8\0\0"
        );
        // The start-up packet has no type byte.
        session.ask(&encode_message(0, &[&[0, 3, 0, 0], parameters.as_bytes()])[1..]).await?;
        Ok(session)
    }

    pub async fn sample_leader(&mut self) -> Result<LeaderSample, SampleError> {
        parse_leader(&self.query(LEADER_QUERY).await?).ok_or(SampleError::Unexpected)
    }

    pub async fn sample_standby(&mut self) -> Result<StandbySample, SampleError> {
        parse_standby(&self.query(STANDBY_QUERY).await?).ok_or(SampleError::Unexpected)
    }

    /// Whether the member is a primary, and the end of the WAL that it has flushed or replayed.
    pub async fn role(&mut self) -> Result<(bool, Lsn), SampleError> {
        let row = self.query(ROLE_QUERY).await?;
        let parsed = row.split_once(' ').and_then(|(role, lsn)| Some((role == "primary", lsn.parse().ok()?)));
        parsed.ok_or(SampleError::Unexpected)
    }

    /// The gateway's role may use the slots that are reserved for repairs of members. This session lasts, so it must not take the last ones.
    pub async fn check_free_slots(&mut self) -> Result<(), SampleError> {
        let free: i64 = self.query(FREE_SLOTS_QUERY).await?.parse().map_err(|_| SampleError::Unexpected)?;
        if free >= FREE_SLOTS_MIN { Ok(()) } else { Err(SampleError::Full) }
    }

    /// Returns when the member ends the idle session. It is safe to cancel.
    pub async fn until_lost(&mut self) {
        while self.read_answer().await.is_ok() {}
    }

    /// Sends Terminate, so that Postgres logs no lost connection.
    pub async fn close(mut self) {
        let closing = async {
            self.stream.write_all(&encode_message(b'X', &[])).await?;
            self.stream.shutdown().await
        };
        let _ = tokio::time::timeout(CLOSE_DEADLINE, closing).await;
    }

    async fn query(&mut self, text: &str) -> Result<String, SampleError> {
        self.ask(&encode_message(b'Q', &[text.as_bytes(), b"\0"])).await
    }

    async fn ask(&mut self, request: &[u8]) -> Result<String, SampleError> {
        // If the write fails, the member's reason is still there to be read.
        if self.stream.write_all(request).await.is_ok() {
            let _ = self.stream.flush().await;
        }
        self.read_answer().await
    }

    async fn read_answer(&mut self) -> Result<String, SampleError> {
        loop {
            if let Some(answer) = parse_answer(&self.unread) {
                self.unread.clear();
                return answer;
            }
            self.unread.reserve(256);
            let read = self.stream.read_buf(&mut self.unread).await.map_err(|why| member::lost(&self.member, why))?;
            if read == 0 || self.unread.len() > ANSWER_BYTES_MAX {
                return Err(SampleError::Lost);
            }
        }
    }
}

/// The only value of the answer's row, or an empty text without a row. `None` until the answer is complete.
fn parse_answer(mut bytes: &[u8]) -> Option<Result<String, SampleError>> {
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    let mut value = None;
    loop {
        let (kind, body, rest) = split_message(bytes)?;
        match kind {
            // The value follows the number of columns and its own length.
            b'D' => value = body.get(6..),
            b'E' => return Some(Err(SampleError::Refused(text(error_field(body, b'M'))))),
            b'R' if body != [0; 4] => return Some(Err(SampleError::Refused("the member asks for a password".into()))),
            b'Z' => return Some(Ok(text(value))),
            _ => {}
        }
        bytes = rest;
    }
}

fn parse_leader(row: &str) -> Option<LeaderSample> {
    let [timeline, inserted, flushed, xmax, running, delay_ms, page_bytes] = row.split(' ').collect::<Vec<_>>()[..]
    else {
        return None;
    };
    Some(LeaderSample {
        timeline: Timeline(u32::from_str_radix(timeline, 16).ok()?),
        inserted: without_page_header(inserted.parse().ok()?, page_bytes.parse().ok()?)?,
        flushed: flushed.parse().ok()?,
        snapshot: (xmax.parse().ok()?, running.parse().ok()?),
        flushes_within: Duration::from_millis(u64::from(delay_ms.parse::<u32>().ok()?) * 3),
    })
}

/// After a record that ends with its page, Postgres reports a position behind the next page's header. No standby reaches that position.
/// A record that really ends this close to the start of a page began on the page before, so the start of the page stands for it too.
fn without_page_header(inserted: Lsn, page_bytes: u64) -> Option<Lsn> {
    let offset = inserted.0.checked_rem(page_bytes)?;
    Some(if offset <= PAGE_HEADER_BYTES_MAX { Lsn(inserted.0 - offset) } else { inserted })
}

fn parse_standby(row: &str) -> Option<StandbySample> {
    let mut words = row.split(' ');
    let replayed = words.next()?.parse().ok()?;
    Some(StandbySample { replayed, timeline: words.next().and_then(|number| number.parse().ok()).map(Timeline) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaders_position_never_points_behind_a_page_header() {
        let inserted =
            |lsn: &str| parse_leader(&format!("0000001A {lsn} 0/1 740 2 200 8192")).unwrap().inserted.to_string();
        assert_eq!(["0/3000028", "0/3002018", "0/3002030"].map(inserted), ["0/3000000", "0/3002000", "0/3002030"]);
        let sample = parse_leader("0000001A 0/70 0/60 740 2 200 8192").unwrap();
        assert_eq!(
            (sample.timeline, sample.snapshot, sample.flushes_within.as_millis()),
            (Timeline(26), (740, 2), 600)
        );
        for odd in ["", "1 0/70 0/60 740 2 200", "1 0/70 0/60 740 2 200 0", "x 0/70 0/60 740 2 200 8192"] {
            assert_eq!(parse_leader(odd), None, "{odd}");
        }
    }

    #[test]
    fn a_standby_that_does_not_stream_has_no_timeline() {
        assert_eq!(parse_standby("0/10 3"), Some(StandbySample { replayed: Lsn(16), timeline: Some(Timeline(3)) }));
        assert_eq!(parse_standby("0/10"), Some(StandbySample { replayed: Lsn(16), timeline: None }));
        assert_eq!(parse_standby(""), None);
    }

    #[test]
    fn only_a_complete_answer_counts() {
        let answer = [encode_message(b'D', &[&[0, 1, 0, 0, 0, 4], b"0/10"]), encode_message(b'Z', &[b"I"])].concat();
        assert!((0..answer.len()).all(|length| parse_answer(&answer[..length]).is_none()));
        assert!(matches!(parse_answer(&answer), Some(Ok(row)) if row == "0/10"));
        let refusal = encode_message(b'E', &[b"C53300\0Mtoo many\0\0"]);
        assert!(matches!(parse_answer(&refusal), Some(Err(SampleError::Refused(why))) if why == "too many"));
    }
}
