//! Passes the start of a new timeline from its leader to a far standby, as files.
//!
//! A WAL receiver always streams from the start of a segment. After a promotion it gets the fork's segment twice, once on each timeline.
//! The standby has nearly all of that segment already. So the leader ends the segment and sends only the rest, and the standby puts the
//! two parts together. Its WAL receiver then begins with the next segment.

use super::timelines::{self, history_name, segment_name};
use crate::atomic_files::{self, Survives};
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::promotion_file::{Promoted, StoredPromotion, promotion_path};
use crate::instance::{Instance, InstanceError};
use crate::user::RunAs;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use pgstead_nofollow as fs;
use pgstead_types::report::ClientAccess;
use pgstead_types::{Epoch, Incarnation, Lsn, Position, Tick, Timeline};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// The leader also sends this many bytes that the standby has already. The standby compares them with its own.
const OVERLAP_BYTES: u64 = 256;
/// The most WAL that is sent. A standby that lacks more streams it: the fetch would delay its first acknowledgement for too long.
const TAIL_BYTES_MAX: u64 = 4 << 20;
/// The most history files that are sent. Only many failed promotions in a row leave more than one.
const HISTORIES_MAX: u32 = 64;
/// The leader ends its segment early only with room for this many more. A full disk would stop its Postgres.
const SPARE_SEGMENTS: u64 = 4;
/// How long a standby gets to replay up to the new timeline. If it takes longer, it may stream the old timeline first.
const REPLAY_TIME_MAX: Duration = Duration::from_secs(2);
/// Postgres looks for new history files every `wal_retrieve_retry_interval`, and no view shows that it has found one.
const RESCAN_TIME: Duration = Duration::from_millis(110);

/// The files that take one standby from the end of its WAL to the leader's timeline.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineStart {
    /// The end of the standby's WAL.
    pub from: Position,
    /// The history files of all timelines after the standby's, in order. The last is the leader's.
    histories: Vec<String>,
    /// The rest of the fork's segment in Base64, without its closing zeros. `None` if the standby must stream that segment.
    tail: Option<String>,
}

/// A leader's answer to a standby that asks for the start of its timeline.
#[derive(Serialize, Deserialize)]
pub enum StartOffer {
    /// The member has not been promoted in that epoch, or not yet.
    NotPromoted,
    /// The standby is not admitted, or its WAL does not end on the parent timeline.
    Nothing,
    Start(TimelineStart),
}

/// The segment in which a timeline begins, and the offsets in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ForkSegment {
    number: u64,
    bytes: u64,
    /// The offset at which the standby's WAL ends.
    held: u64,
    fork: u64,
}

impl ForkSegment {
    /// `None` unless the standby's WAL ends in the fork's segment, and at or shortly before the fork. Beyond the fork it ends with an
    /// incomplete record, and its reported position would be mistaken for one on the new timeline.
    fn of(end: Lsn, fork: Lsn, bytes: u64) -> Option<Self> {
        let (number, held) = (fork.0.checked_div(bytes)?, end.0 % bytes);
        let lacking = fork.0.checked_sub(end.0)?;
        // A standby at the very start of the segment has no file for it, and streams nothing twice that it had before.
        let is_usable = end.0 / bytes == number && lacking <= TAIL_BYTES_MAX && (held > 0 || lacking == 0);
        is_usable.then_some(Self { number, bytes, held, fork: fork.0 % bytes })
    }

    fn end(&self) -> Lsn {
        Lsn((self.number + 1).saturating_mul(self.bytes))
    }

    fn tail_offset(&self) -> usize {
        self.held.saturating_sub(OVERLAP_BYTES) as usize
    }

    fn name(&self, timeline: Timeline) -> String {
        segment_name(timeline, self.number, self.bytes)
    }

    /// Cuts the tail from the leader's complete segment.
    fn tail_of<'a>(&self, segment: &'a [u8]) -> Option<&'a [u8]> {
        let rest = segment.get(self.tail_offset()..).filter(|_| segment.len() as u64 == self.bytes)?;
        Some(without_closing_zeros(rest)).filter(|tail| tail.len() as u64 <= TAIL_BYTES_MAX)
    }

    /// Joins the standby's own bytes and the leader's tail. `None` if they do not fit together.
    fn assemble(&self, own: &[u8], tail: &[u8]) -> Option<Vec<u8>> {
        let (offset, held) = (self.tail_offset(), self.held as usize);
        let mut segment = vec![0; self.bytes as usize];
        segment[..offset].copy_from_slice(own.get(..offset)?);
        segment.get_mut(offset..offset + tail.len())?.copy_from_slice(tail);
        let passes_fork = (offset + tail.len()) as u64 > self.fork;
        (passes_fork && own.get(offset..held)? == &segment[offset..held]).then_some(segment)
    }
}

fn without_closing_zeros(mut bytes: &[u8]) -> &[u8] {
    while let Some(rest) = bytes.strip_suffix(&[0u8; 4096]) {
        bytes = rest;
    }
    &bytes[..bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)]
}

impl Instance {
    /// On the leader of `epoch`, collects the files for a standby whose WAL ends at `from`. While clients are held, this ends the
    /// timeline's first segment. Later it does not, because the streaming standbys would receive the segment's padding before any commit.
    pub async fn offer_timeline_start(
        &self,
        epoch: Epoch,
        standby: Incarnation,
        from: Position,
    ) -> Result<StartOffer, InstanceError> {
        let (path, pg_wal) = (promotion_path(&self.config()), self.config().pg_wal());
        let noted: Option<StoredPromotion> =
            atomic_files::read_json(&path).map_err(InstanceError::file("read", &path))?;
        let Some(promoted) = noted.filter(|noted| noted.epoch == epoch).and_then(|noted| noted.outcome) else {
            return Ok(StartOffer::NotPromoted);
        };
        if from.timeline != promoted.parent
            || promoted.timeline.0.saturating_sub(from.timeline.0) > HISTORIES_MAX
            || !self.applied().admitted(Some(epoch)).contains(&standby)
        {
            return Ok(StartOffer::Nothing);
        }
        let segment = self.complete_fork_segment(&promoted, from.lsn).await?;
        on_disk("read the start of the timeline in", &pg_wal.clone(), move || {
            let read = |before| fs::read_to_string(pg_wal.join(history_name(Timeline(before).next())));
            let histories = (from.timeline.0..promoted.timeline.0).map(read).collect::<io::Result<_>>()?;
            // A checkpoint may have removed the segment since, if the promotion was long ago.
            let tail = segment.and_then(|segment| {
                let bytes = atomic_files::read_plain(&pg_wal.join(segment.name(promoted.timeline))).ok()?;
                segment.tail_of(&bytes).map(|tail| BASE64.encode(tail))
            });
            Ok(StartOffer::Start(TimelineStart { from, histories, tail }))
        })
        .await
    }

    /// Returns the fork's segment if a standby at `end` can use it, and if it is complete and flushed.
    async fn complete_fork_segment(&self, promoted: &Promoted, end: Lsn) -> Result<Option<ForkSegment>, InstanceError> {
        let sql = Sql::connect(&self.config()).await?;
        let size = "SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'";
        let bytes = sql.value("read the size of WAL segments", size).await?.and_then(|text| text.parse().ok());
        let Some(segment) = bytes.and_then(|bytes| ForkSegment::of(end, promoted.fork_lsn, bytes)) else {
            return Ok(None);
        };
        // Standbys ask at the same time. With the lock only the first ends a segment, and clients are not admitted in between.
        let _changing = self.changing.lock().await;
        let has_room = atomic_files::free_for_postgres(&self.config().pg_wal())
            .is_ok_and(|free| free.0 >= SPARE_SEGMENTS * segment.bytes);
        if has_room && self.applied().access() == ClientAccess::Holding {
            let switch = format!("SELECT pg_switch_wal() WHERE pg_current_wal_insert_lsn() < '{}'", segment.end());
            sql.values("end the first segment of the timeline", &switch).await?;
        }
        let flushed = sql.value("read the end of the WAL", "SELECT pg_current_wal_flush_lsn()").await?;
        let flushed = flushed.and_then(|text| text.parse::<Lsn>().ok());
        Ok(flushed.is_some_and(|flushed| flushed >= segment.end()).then_some(segment))
    }

    /// On a standby without an upstream, writes the files and waits until Postgres has found them. The caller holds `changing`. After an
    /// error the standby can still stream, because each file leaves a state that streaming also passes through.
    pub(crate) async fn install_timeline_start(&self, start: &TimelineStart) -> Result<(), InstanceError> {
        let refused = |why: &str| InstanceError::TimelineStartRefused { why: why.to_string() };
        let (config, from) = (self.config(), start.from);
        if self.applied().upstream().is_some() || self.position().await? != Some(from) {
            return Err(refused("the standby's WAL has changed since it asked"));
        }
        self.retry_quickly().await?;
        let count = u32::try_from(start.histories.len()).ok().filter(|count| *count <= HISTORIES_MAX);
        let timeline = count.and_then(|count| from.timeline.0.checked_add(count)).map(Timeline);
        let fork = start.histories.last().and_then(|text| timelines::parse_history(text));
        let fork = fork.filter(|fork| !fork.burned && fork.parent == from.timeline);
        let Some((timeline, fork)) = timeline.zip(fork) else {
            return Err(refused("the timeline does not branch from the standby's"));
        };
        let mut tail = None;
        if let Some(text) = &start.tail {
            let segment = ForkSegment::of(from.lsn, fork.at, self.control_data().await?.segment_bytes);
            let decoded = segment.zip(BASE64.decode(text).ok());
            tail = Some(decoded.ok_or_else(|| refused("its WAL is damaged, or not for this position"))?);
        }
        let (pg_wal, histories, has_tail) = (config.pg_wal(), start.histories.clone(), tail.is_some());
        on_disk("write the start of the timeline into", &pg_wal.clone(), move || {
            write_files(&pg_wal, config.owner(), (from.timeline, timeline), &histories, tail)
        })
        .await?;
        if has_tail {
            return self.await_replay_past(fork.at).await;
        }
        if from.lsn >= fork.at {
            tokio::time::sleep(RESCAN_TIME).await;
        }
        Ok(())
    }

    /// Postgres starts its WAL receiver at the position of replay. Once that is on the new timeline, it first replays all that it has.
    async fn await_replay_past(&self, fork: Lsn) -> Result<(), InstanceError> {
        let (begun, text) = (Tick::now(), format!("SELECT pg_last_wal_replay_lsn() > '{fork}'"));
        while Tick::now().since(begun) < REPLAY_TIME_MAX {
            let values = self.query_kept("query the position of replay", &text).await?;
            if values.first().and_then(Option::as_deref) == Some("t") {
                break;
            }
            crate::slowness::pause(Duration::from_millis(3)).await;
        }
        Ok(())
    }
}

fn write_files(
    pg_wal: &Path,
    owner: RunAs,
    (own, timeline): (Timeline, Timeline),
    histories: &[String],
    tail: Option<(ForkSegment, Vec<u8>)>,
) -> io::Result<()> {
    let assemble = |(segment, tail): (ForkSegment, Vec<u8>)| -> io::Result<(ForkSegment, Vec<u8>)> {
        let held = if segment.held > 0 { atomic_files::read_plain(&pg_wal.join(segment.name(own)))? } else { vec![] };
        let bytes = segment.assemble(&held, &tail);
        Ok((segment, bytes.ok_or_else(|| io::Error::other("the leader's WAL does not continue the standby's"))?))
    };
    let assembled = tail.map(assemble).transpose()?;
    // The history files come first. Until replay reaches the new timeline, they make the member restart before it gives a promise, so it
    // never answers with the position from before these writes. The newest is first, because Postgres stops its search at a gap.
    for (before, text) in (own.0..timeline.0).zip(histories).rev() {
        let path = pg_wal.join(history_name(Timeline(before).next()));
        if !fs::exists(&path) {
            atomic_files::replace(&path, text.as_bytes(), owner, Survives::PowerLoss)?;
        }
    }
    let Some((segment, bytes)) = assembled else { return Ok(()) };
    // WAL of the old timeline goes into the old timeline's file too. That restart removes the new file, also if replay has read from it.
    if segment.held < segment.fork {
        let file = fs::open_to_write(pg_wal.join(segment.name(own)))?;
        file.write_all_at(&bytes[segment.held as usize..segment.fork as usize], segment.held)?;
        file.sync_data()?;
    }
    // The segment is durable before Postgres sees it, because a standby acknowledges all WAL that it has replayed.
    atomic_files::replace(&pg_wal.join(segment.name(timeline)), &bytes, owner, Survives::PowerLoss)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 1 << 16;

    fn segment(end: u64, fork: u64) -> Option<ForkSegment> {
        ForkSegment::of(Lsn(3 * BYTES + end), Lsn(3 * BYTES + fork), BYTES)
    }

    /// A segment with `used` bytes of WAL, some of which are zeros.
    fn wal(used: u64) -> Vec<u8> {
        (0..BYTES).map(|at| if at < used { (at % 7) as u8 } else { 0 }).collect()
    }

    #[test]
    fn only_a_standby_at_or_shortly_before_the_fork_gets_the_segment() {
        assert!(segment(900, 900).is_some() && segment(100, 900).is_some() && segment(0, 0).is_some());
        assert_eq!(segment(901, 900), None, "it ends with a part of a record");
        assert_eq!(segment(900, BYTES + 8), None, "it is in the segment before");
        assert_eq!(segment(0, 900), None, "it has no file for the segment");
        assert_eq!(ForkSegment::of(Lsn(8), Lsn(9 + TAIL_BYTES_MAX), 16 << 20), None);
        assert_eq!(ForkSegment::of(Lsn(8), Lsn(8), 0), None);
    }

    #[test]
    fn own_bytes_and_the_tail_give_the_leaders_segment_at_any_position() {
        for fork in (0..BYTES - 100).step_by(1009) {
            for end in [fork, fork - fork / 3] {
                let (segment, leaders) = (segment(end, fork).unwrap(), wal(fork + 72));
                let tail = segment.tail_of(&leaders).unwrap();
                assert!(tail.len() as u64 <= fork - end + 72 + OVERLAP_BYTES);
                // A recycled segment has old bytes behind the end of its WAL.
                let mut own = wal(end);
                own[end as usize..].fill(0xEE);
                assert!(segment.assemble(&own, tail) == Some(leaders.clone()), "{end}, {fork}");
            }
        }
    }

    #[test]
    fn a_tail_that_does_not_continue_the_standbys_wal_is_refused() {
        let (segment, leaders) = (segment(900, 1000).unwrap(), wal(1072));
        let tail = segment.tail_of(&leaders).unwrap();
        let mut diverged = wal(900);
        diverged[899] ^= 1;
        assert_eq!(segment.assemble(&diverged, tail), None);
        assert_eq!(segment.assemble(&wal(900)[..800], tail), None, "the own file is too short");
        assert_eq!(segment.assemble(&wal(900), &tail[..300]), None, "it ends before the fork");
        assert_eq!(segment.assemble(&wal(900), &vec![1; BYTES as usize]), None, "it is longer than the segment");
        assert_eq!(segment.tail_of(&leaders[..2000]), None);
    }
}
