//! Feeds a standby from an archive. A delay holds back the fetching, so the standby never has WAL that it must not replay.
//! Nothing is remembered: each round begins where the standby's WAL ends.

use super::append::append;
use super::folder::Folder;
use crate::base_format::manifest::Manifest;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::wal::chain::Chain;
use crate::wal::piece::{Piece, Span, calc_runs};
use crate::wal::records::Records;
use crate::work::Progress;
use pgstead_types::backups::Moment;
use pgstead_types::report::following::WalHistory;
use pgstead_types::{Lsn, Position, Timeline};
use std::path::Path;

/// The next round begins when this much is replayed, so WAL does not pile up on the standby's disk.
const ROUND_BYTES: u64 = 128 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Continuity {
    Continues,
    /// The archive has later WAL, but not the next.
    Gap,
    /// A failover of the source has abandoned the end of the standby's WAL.
    Abandoned,
}

/// The archive's WAL that follows a standby's.
pub struct Ahead {
    pub continuity: Continuity,
    /// The end of the archive's WAL, and its greatest timeline.
    pub end: Position,
    pub last_timeline: Timeline,
    /// More WAL is due than one round fetches.
    pub is_cut_short: bool,
    chain: Chain,
    due: Vec<Span>,
}

impl Ahead {
    /// With `until`, only the WAL up to the last commit before that time is due.
    pub fn read(archive: &Archive, from: Position, until: Option<Moment>) -> Result<Self> {
        // In the reverse order of writing, so the chain knows the timeline of every piece.
        let pieces = archive.list_after("wal", &Piece::names_from(from.lsn))?;
        let newest = archive.list("chain")?.pop_last().ok_or_else(|| Error::Missing { name: archive.path("chain") })?;
        let chain: Chain = archive.get_json(&newest.0)?;
        let runs = calc_runs(&chain, pieces.keys().filter_map(|name| Piece::parse(name)));
        let end = runs.last().map_or(from, |run| chain.ending(run.to));
        let next = runs.iter().find(|run| (run.from..run.to).contains(&from.lsn));
        let (mut continuity, mut due) = match next {
            _ if !chain.leads_through(from) => (Continuity::Abandoned, Vec::new()),
            Some(run) => (Continuity::Continues, run.between(from.lsn, run.to)),
            None if end.lsn > from.lsn => (Continuity::Gap, Vec::new()),
            None => (Continuity::Continues, Vec::new()),
        };
        if let Some((run, until)) = next.zip(until) {
            match find_stop(archive, &chain, &due, until)? {
                Some(stop) => due = run.between(from.lsn, stop),
                // The WAL in front of a gap has no more commits, so it would be held back for ever.
                None if !due.is_empty() && run.to < end.lsn && !has_later(&due, until) => {
                    (continuity, due) = (Continuity::Gap, Vec::new());
                }
                None => due.clear(),
            }
        }
        let count = due.len();
        due.retain(|span| span.from.0 < from.lsn.0 + ROUND_BYTES);
        Ok(Self { continuity, is_cut_short: due.len() < count, end, last_timeline: chain.timeline, chain, due })
    }

    pub fn history(&self) -> WalHistory {
        let lsn = self.chain.forks.last().map_or(self.end.lsn, |fork| fork.lsn.max(self.end.lsn));
        WalHistory { end: Position { timeline: self.last_timeline, lsn }, forks: self.chain.forks.clone() }
    }

    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Writes the WAL that is due into the standby's data directory.
    pub fn fetch(&self, archive: &Archive, into: &Path, progress: &Progress) -> Result<()> {
        let folder = Folder::lock(into, progress)?;
        self.due.iter().try_for_each(|span| append(archive, &self.chain, span, &folder))
    }
}

fn has_later(spans: &[Span], until: Moment) -> bool {
    spans.iter().any(|span| span.piece.times.is_some_and(|(_, last)| last > until))
}

/// The end of the last commit in front of the first one after `until`. The records between the two stay out, because `DROP DATABASE`
/// removes its files before it commits.
fn find_stop(archive: &Archive, chain: &Chain, spans: &[Span], until: Moment) -> Result<Option<Lsn>> {
    let count = spans.chunks(1).position(|span| has_later(span, until)).map_or(spans.len(), |first| first + 1);
    for span in spans[..count].iter().rev().filter(|span| span.piece.times.is_some_and(|(first, _)| first <= until)) {
        let bytes = span.piece.read(archive)?;
        let records = Records::new(&bytes, span.piece.from, chain.segment_size);
        let stamped =
            records.filter(|record| span.from < record.end && record.end <= span.to && record.time().is_some());
        if let Some(last) = stamped.take_while(|record| record.time() <= Some(until)).last() {
            return Ok(Some(last.end));
        }
    }
    Ok(None)
}

impl Catalog {
    /// The backup that a standby begins with: the newest one from before `until`, or else the oldest. WAL leads from it to the end.
    pub fn backup_to_follow(&self, until: Option<Moment>) -> Result<&Manifest> {
        let end = self.wal_end();
        let usable: Vec<_> = self.good().filter(|backup| self.wal_for(backup, end).is_some()).collect();
        let old_enough = usable.iter().rfind(|backup| until.is_none_or(|until| backup.finished <= until));
        old_enough.or(usable.first()).copied().ok_or_else(|| {
            Error::Refused(
                "no backup leads to the source's newest WAL; run `pgstead backup create` at the source".into(),
            )
        })
    }

    pub fn has_wal_between(&self, from: Position, stop: Position) -> bool {
        self.wal_between(from, stop).is_ok()
    }
}
