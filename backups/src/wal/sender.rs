//! Sends a leader's WAL from `pg_wal` to an archive, one piece after the other. It remembers nothing across restarts: a listing says
//! where to go on.

use super::chain::Chain;
use super::file_map::find_moved;
use super::index::Indexer;
use super::piece::{Alive, PIECE_BYTES, Piece, calc_runs};
use super::records::{End, Kind, Records};
use super::tablespaces::mark_tablespaces;
use crate::error::{Error, Result, if_intact};
use crate::repository::{Archive, json};
use crate::work::Progress;
use pgstead_nofollow::Files;
use pgstead_types::backups::Moment;
use pgstead_types::{Bytes, Lsn, Position, Timeline};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A history has one short line for each timeline.
const HISTORY_BYTES_MAX: u64 = 16 << 20;

pub struct Sender {
    archive: Archive,
    files: Arc<dyn Files>,
    pg_wal: PathBuf,
    chain: Chain,
    sent: Lsn,
    skipped_at_first: Bytes,
    last_tablespace: Option<Lsn>,
    indexer: Indexer,
}

impl Sender {
    /// For the confirmed leader of `timeline`, whose oldest segment begins at `oldest`.
    pub fn open(
        archive: Archive,
        files: Arc<dyn Files>,
        pg_wal: &Path,
        timeline: Timeline,
        segment_size: Bytes,
        oldest: Lsn,
    ) -> Result<Self> {
        let path = pg_wal.join(format!("{:08X}.history", timeline.0));
        let history = files.open(&path).and_then(|file| {
            let mut bytes = vec![0; file.size_bytes()?.min(HISTORY_BYTES_MAX) as usize];
            file.fill(&mut bytes, 0)?;
            String::from_utf8(bytes).map_err(|_| ErrorKind::InvalidData.into())
        });
        let chain =
            history.and_then(|text| Chain::parse(timeline, &text, segment_size).ok_or(ErrorKind::InvalidData.into()));
        let chain = chain.map_err(Error::file("read", &path))?;
        put_over_damaged(&archive, &Chain::name(timeline), &json(&chain))?;
        let listed = archive.list_after("wal", &Piece::names_from(oldest))?;
        let runs = calc_runs(&chain, listed.keys().filter_map(|name| Piece::parse(name)));
        let sent = match runs.last().and_then(|run| run.spans.last()) {
            // The sender before may have ended between writing this piece and checking it.
            Some(last) if if_intact(last.piece.read(&archive))?.is_none() => {
                if last.from >= oldest {
                    archive.delete(&last.piece.name())?;
                }
                last.from
            }
            Some(last) => last.to,
            None => Lsn(0),
        };
        let indexer = Indexer::new(find_moved(&*files, pg_wal.parent().unwrap_or(pg_wal)));
        Ok(Self {
            archive,
            files,
            pg_wal: pg_wal.to_path_buf(),
            chain,
            sent: sent.max(oldest),
            skipped_at_first: oldest.bytes_since(sent),
            last_tablespace: None,
            indexer,
        })
    }

    /// Not zero if the archive's WAL did not reach the oldest segment on disk.
    pub fn skipped_at_first(&self) -> Bytes {
        self.skipped_at_first
    }

    /// Whether the archive's backups need WAL from before the oldest segment on disk. Another member may still have it.
    pub fn would_leave_gap(&self) -> Result<bool> {
        Ok(self.skipped_at_first > Bytes(0) && !self.archive.list("backups")?.is_empty())
    }

    /// The end of the last `CREATE TABLESPACE` record that this sender has sent. No earlier backup leads beyond it.
    pub fn last_tablespace(&self) -> Option<Lsn> {
        self.last_tablespace
    }

    /// No WAL before this is needed from Postgres any more.
    pub fn sent(&self) -> Position {
        self.chain.ending(self.sent)
    }

    /// Takes one step towards `flushed`; `None` when every whole record before it is sent. Otherwise the number of bytes that were
    /// skipped because they are gone or damaged: waiting would not bring them back, and later WAL serves the next backup.
    pub fn send(&mut self, flushed: Lsn) -> Result<Option<Bytes>> {
        let (timeline, fork) = self.chain.at(self.sent);
        let (limit, mut size) = (flushed.min(fork), PIECE_BYTES);
        while self.sent < limit {
            let upto = limit.min(Lsn(self.sent.0 + size));
            let bytes = self.read(upto, flushed)?;
            let mut records = Records::new(&bytes, self.sent, self.chain.segment_size);
            let (mut tablespace, mut extractor) = (None, self.indexer.begin_piece(self.sent));
            let watched = std::iter::from_fn(|| {
                let record = records.next()?;
                if record.kind == Kind::CreateTablespace {
                    tablespace = Some(record.end);
                }
                extractor.on_record(&record, records.last_bytes());
                Some(record)
            });
            let piece = Piece::of(timeline, self.sent, watched);
            if piece.to > piece.from {
                let bytes = &bytes[..(piece.to.0 - piece.from.0) as usize];
                // The mark goes first, so that no plan sees the record without it.
                if tablespace.is_some() {
                    mark_tablespaces(&self.archive, &piece, bytes, self.chain.segment_size)?;
                }
                put_over_damaged(&self.archive, &piece.name(), bytes)?;
                (self.sent, self.last_tablespace) = (piece.to, tablespace.or(self.last_tablespace));
                self.indexer.on_piece_stored(&self.archive, timeline, extractor);
                return Ok(Some(Bytes(0)));
            }
            let is_gone = (bytes.len() as u64) < upto.0 - self.sent.0;
            if is_gone || records.end == Some(End::Invalid) || upto == fork {
                return self.skip(flushed).map(Some);
            }
            if upto == limit {
                break;
            }
            size *= 2;
        }
        Ok(None)
    }

    /// On a member other than the leader: sends the WAL from the archive's end to `leader_oldest`, where the leader's own WAL begins.
    /// False if this member's WAL does not continue the archive's either. Nothing is sent then.
    pub fn fill_gap(&mut self, leader_oldest: Lsn, flushed: Lsn, progress: &Progress) -> Result<bool> {
        if self.skipped_at_first > Bytes(0) {
            return Ok(false);
        }
        progress.begin(leader_oldest.bytes_since(self.sent));
        while self.sent < leader_oldest {
            let from = self.sent;
            if self.send(flushed)? != Some(Bytes(0)) {
                return Err(Error::Refused(format!("this member's WAL is missing or damaged at {from}")));
            }
            progress.add(self.sent.bytes_since(from).0)?;
        }
        Ok(true)
    }

    fn skip(&mut self, flushed: Lsn) -> Result<Bytes> {
        let (from, next) = (self.sent, self.chain.segment(self.sent).end);
        if next > flushed {
            return Err(Error::Refused(format!(
                "the leader's WAL is damaged at {from}; switch over to a standby, which has a copy"
            )));
        }
        tracing::warn!(cluster = %self.archive.cluster, lsn = %from, "the rest of a WAL segment is gone or damaged, and is not sent");
        self.sent = next;
        Ok(next.bytes_since(from))
    }

    /// Ends early at a segment that is gone. One that Postgres recycles meanwhile fails the checks of its records.
    fn read(&self, upto: Lsn, flushed: Lsn) -> Result<Vec<u8>> {
        let mut bytes = vec![0; (upto.0 - self.sent.0) as usize];
        for part in self.chain.by_segment(self.sent..upto) {
            let (begin, end) = ((part.start.0 - self.sent.0) as usize, (part.end.0 - self.sent.0) as usize);
            let path = self.pg_wal.join(self.chain.segment_file(part.start, flushed));
            let offset = part.start.0 % self.chain.segment_size.0;
            let read = self.files.open(&path).and_then(|file| file.fill(&mut bytes[begin..end], offset));
            match read
                .and_then(|count| if count == end - begin { Ok(()) } else { Err(ErrorKind::UnexpectedEof.into()) })
            {
                Err(error) if error.kind() == ErrorKind::NotFound && self.files.list(&self.pg_wal).is_ok() => {
                    bytes.truncate(begin);
                    break;
                }
                read => read.map_err(Error::file("read", &path))?,
            }
        }
        Ok(bytes)
    }

    /// Stores the index of the last pieces. Without this call before the sender ends, a search reads those pieces themselves.
    pub fn store_index(&mut self) {
        self.indexer.store(&self.archive);
    }

    /// Stores that all WAL which was flushed at that time is sent.
    pub fn note_alive(&self, at: Moment) -> Result<()> {
        self.archive.put(&Alive { end: self.sent(), at }.name(), &[])
    }
}

/// An object that does not open would keep its name taken for ever. One that opens with other contents stays, and is an error.
pub(crate) fn put_over_damaged(archive: &Archive, name: &str, plain: &[u8]) -> Result<()> {
    match archive.put(name, plain) {
        Err(_) if matches!(archive.get(name), Err(Error::Damaged { .. })) => {
            archive.delete(name).and_then(|()| archive.put(name, plain))
        }
        stored => stored,
    }
}
