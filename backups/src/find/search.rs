//! Searches all restorable WAL of a cluster for losses, newest first: each run from its oldest backup, then the cluster before an upgrade.

use super::judge::Judge;
use super::replay::Replay;
use super::walk::Walk;
use crate::catalog::Catalog;
use crate::damage::{DETOURS_MAX, Damage};
use crate::error::{Error, Result};
use crate::lineage::UPGRADES_MAX;
use crate::repository::Archive;
use crate::wal::piece::Span;
use crate::work::Progress;
use pgstead_types::Lsn;
use pgstead_types::backups::{LossFilter, Losses, ROWS_LEAST, Restorable};
use std::ops::Range;

/// Lists at most `limit` losses. A restore can stop before each of them.
pub fn find_losses(
    archive: &Archive,
    catalog: &Catalog,
    filter: &LossFilter,
    limit: usize,
    progress: &Progress,
) -> Result<Losses> {
    if catalog.starts().next().is_none() {
        return Err(Error::Refused(
            "the repository has no complete backup of this cluster; `pgstead backup create` takes one".into(),
        ));
    }
    let mut search = Search { filter, limit, progress, judge: Judge::new(filter), found: Losses::default() };
    search.in_cluster(archive, catalog, None)?;
    let mut origin = catalog.origin.clone();
    for _ in 0..UPGRADES_MAX {
        let Some(upgrade) = origin.filter(|origin| !search.is_full() && filter.since <= Some(origin.at)) else { break };
        let before = archive.repository.archive(upgrade.cluster);
        let old = Catalog::read(&before)?;
        // After an undo, the old cluster has later WAL, which is no part of this cluster's past.
        search.in_cluster(&before, &old, Some(upgrade.seal.lsn))?;
        origin = old.origin;
    }
    let mut found = search.found;
    found.is_cut = search.judge.is_cut || found.losses.len() > limit;
    found.losses.truncate(limit);
    found.searched.reverse();
    Ok(found)
}

struct Search<'a> {
    filter: &'a LossFilter,
    limit: usize,
    progress: &'a Progress,
    judge: Judge<'a>,
    found: Losses,
}

impl Search<'_> {
    fn is_full(&self) -> bool {
        self.found.losses.len() > self.limit
    }

    /// An object that turns out to be unusable counts as a gap, as it would after a verification.
    fn in_cluster(&mut self, archive: &Archive, catalog: &Catalog, seal: Option<Lsn>) -> Result<()> {
        let (mut before, mut rest, mut detours) = (self.found.clone(), None::<Catalog>, 0);
        loop {
            let catalog = rest.as_ref().unwrap_or(catalog);
            let Err(error) = self.in_runs(archive, catalog, seal) else { return Ok(()) };
            let Some(damage) = Damage::find(catalog, &error).filter(|_| detours < DETOURS_MAX) else {
                return Err(error);
            };
            before.warnings.push(format!("{}; `pgstead backup verify` shows what can still be restored", damage.why));
            (self.found, self.judge) = (before.clone(), Judge::new(self.filter));
            (rest, detours) = (Some(damage.rest), detours + 1);
        }
    }

    fn in_runs(&mut self, archive: &Archive, catalog: &Catalog, seal: Option<Lsn>) -> Result<()> {
        if seal.is_none() && catalog.current_start().is_none() {
            let why = "the newest WAL was not searched, because no backup leads to it without a gap";
            self.found.warnings.push(why.to_string());
        }
        let LossFilter { since, until, .. } = *self.filter;
        for run in catalog.replayable_runs().iter().rev() {
            let mut stop = seal.map_or(run.to, |seal| seal.min(run.to));
            let starts: Vec<_> = catalog.good_in(run).filter(|start| catalog.wal_for(start, stop).is_some()).collect();
            let Some(times) = catalog.times_of(run).filter(|_| !starts.is_empty() && !self.is_full()) else { continue };
            let from = since.map_or(times.from, |since| since.max(times.from));
            let searched = Restorable { from, until: until.map_or(times.until, |until| until.min(times.until)) };
            if searched.from > searched.until {
                continue;
            }
            self.found.searched.push(searched);
            // A search by name reads on, because the object may get that name later.
            let is_named =
                self.filter.database.is_some() || self.filter.schema.is_some() || self.filter.table.is_some();
            let beyond = starts.iter().position(|start| !is_named && until.is_some_and(|until| until < start.begun));
            stop = beyond.map_or(stop, |place| starts[place].end.lsn);
            let starts = &starts[..beyond.unwrap_or(starts.len()).max(1)];
            let start = starts[starts.iter().rposition(|start| Some(start.finished) < since).unwrap_or(0)];
            let mut replay = Replay::begin(archive, catalog, start)?;
            let wal = run.between(start.start, stop);
            let walk =
                Walk { archive, catalog, wal: &wal, progress: self.progress, exact: calc_exact(self.filter, &wal) };
            walk.run(&mut replay, &mut |names, commit| self.judge.on_commit(names, commit))?;
            let room = self.limit.saturating_add(1).saturating_sub(self.found.losses.len());
            self.found.losses.extend(self.judge.take_losses(archive.cluster, &catalog.chain, start.end.lsn, room));
            self.found.warnings.extend(
                replay.unsure_from.map(|lsn| {
                    format!("the catalogs could not be followed at {lsn}; search again with a later --since")
                }),
            );
        }
        Ok(())
    }
}

/// The WAL with the commits of the searched time, if the search asks for changes that are too small for the index.
fn calc_exact(filter: &LossFilter, wal: &[Span]) -> Range<Lsn> {
    let has_the_time = |span: &&Span| {
        span.piece
            .times
            .is_some_and(|(first, last)| filter.since <= Some(last) && filter.until.is_none_or(|until| first <= until))
    };
    let mut spans = wal.iter().filter(|_| filter.rows_min.is_some_and(|rows| rows < ROWS_LEAST)).filter(has_the_time);
    spans.next().map(|first| first.from..spans.next_back().unwrap_or(first).to).unwrap_or_default()
}
