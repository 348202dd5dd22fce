//! What an archive holds, and what can be restored from it. It is derived from listings each time, and never stored.

use crate::base_format::manifest::Manifest;
use crate::base_format::pack::PackId;
use crate::delta::{self, Origin};
use crate::error::{Error, Result, if_intact};
use crate::repository::Archive;
use crate::store::Listing;
use crate::wal::chain::Chain;
use crate::wal::piece::{Alive, Piece, Run, Span, calc_runs};
use crate::wal::tablespaces::{TablespaceMark, cut_at_marks};
use crate::work::each;
use pgstead_types::backups::{Moment, RecoveryWindow, Restorable};
use pgstead_types::{BackupId, Bytes, Lsn, Position, Timeline};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How the name of a list begins whose objects are being deleted now, without the day of grace.
pub(crate) const REMOVAL_LIST: &str = "going/now-";

/// Names of objects at some time: those that retention will delete, or those that a verification has found damaged.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Noted {
    pub at: Moment,
    pub names: BTreeSet<String>,
}

#[derive(Clone, Debug)]
pub struct Backup {
    pub manifest: Manifest,
    /// Why it cannot be restored.
    pub flaw: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Catalog {
    /// In the order of the WAL, whatever clocks have said.
    pub backups: Vec<Backup>,
    /// The backups that nothing deletes.
    pub kept: BTreeSet<BackupId>,
    /// Manifests that do not open.
    pub unreadable: Vec<String>,
    /// `FORMAT` or its copy, if it is missing or damaged.
    pub damaged_format: Vec<String>,
    /// The result of the last verification.
    pub verified: Option<Noted>,
    /// The major upgrade that made this cluster.
    pub origin: Option<Origin>,
    /// While the delta is there: the old cluster's backup, with the positions and the version that the delta gives it.
    pub(crate) converted: Option<Manifest>,
    /// The WAL from that backup to the seal.
    pub(crate) wal_before: Bytes,
    /// The old cluster's damaged objects, if they keep all its backups from reaching the seal.
    damaged_before: Vec<String>,
    /// That of the greatest timeline: only confirmed leaders write one, and timelines only grow.
    pub(crate) chain: Chain,
    pub(crate) runs: Vec<Run>,
    /// Those on the chain, in the order of the WAL.
    pub(crate) tablespaces: Vec<TablespaceMark>,
    pub(crate) objects: Listing,
    pub(crate) going: BTreeMap<String, Noted>,
}

impl Catalog {
    pub fn read(archive: &Archive) -> Result<Self> {
        let mut catalog = Self::read_alone(archive)?;
        if catalog.objects.contains_key(delta::NOTE) {
            catalog.origin = if_intact(archive.get_json(delta::NOTE))?;
        }
        let Some(origin) = catalog.origin_with_delta() else { return Ok(catalog) };
        let before = archive.repository.archive(origin.cluster);
        let Some(old) = if_intact(Self::read_alone(&before))? else { return Ok(catalog) };
        Ok(catalog.with_old_cluster(&before, &old))
    }

    pub(crate) fn with_old_cluster(mut self, before: &Archive, old: &Self) -> Self {
        let Some(origin) = self.origin.clone() else { return self };
        let base = old
            .good()
            .rfind(|backup| old.chain.contains(origin.seal) && old.wal_for(backup, origin.seal.lsn).is_some());
        let Origin { at, start, end, to_major, .. } = origin;
        self.converted =
            base.map(|base| Manifest { begun: at, finished: at, start, end, postgres_major: to_major, ..base.clone() });
        self.wal_before = base.map(|base| origin.seal.lsn.bytes_since(old.wal_begin(base))).unwrap_or_default();
        self.damaged_before = old.damaged().iter().filter(|_| base.is_none()).map(|name| before.path(name)).collect();
        self
    }

    fn read_alone(archive: &Archive) -> Result<Self> {
        let damaged_format = archive.repository.damaged_format()?;
        // Lists of deletions come before the objects: a list goes only after its objects, so a deletion shows in one of the two.
        let mut going = BTreeMap::new();
        for name in archive.list("going")?.into_keys() {
            going.insert(name.clone(), if_intact(archive.get_json(&name))?.unwrap_or_default());
        }
        // In the reverse order of writing: whatever a listed object needs was there before it.
        let mut objects = Listing::new();
        for folder in
            ["verified", "upgrade", "backups", "drafts", "packs", "alive", "index", "wal", "tablespaces", "chain"]
        {
            objects.append(&mut archive.list(folder)?);
        }
        let kept: BTreeSet<BackupId> = objects.keys().filter_map(|name| Manifest::parse_mark(name)).collect();
        objects.retain(|name, _| Manifest::parse_mark(name).is_none());
        // Retention may delete a manifest just after its backup was marked. The mark has a copy.
        let copied: Vec<BackupId> =
            kept.iter().copied().filter(|id| !objects.contains_key(&Manifest::name(*id))).collect();
        let within = |folder: &'static str| objects.keys().filter(move |name| name.starts_with(folder));
        let chain = match within("chain/").next_back() {
            Some(name) => archive.get_json(name)?,
            None => Chain { timeline: Timeline(0), forks: Vec::new(), segment_size: Bytes(16 << 20) },
        };
        let verified =
            within("verified/").next_back().map(|name| if_intact(archive.get_json(name))).transpose()?.flatten();
        let names: Vec<String> = within("backups/").cloned().collect();
        let mut tablespaces: Vec<_> = within("tablespaces/").filter_map(|name| TablespaceMark::parse(name)).collect();
        tablespaces.retain(|mark| chain.contains(mark.end));
        tablespaces.sort();
        let mut catalog = Self {
            backups: Vec::new(),
            kept,
            unreadable: Vec::new(),
            origin: None,
            converted: None,
            wal_before: Bytes(0),
            damaged_before: Vec::new(),
            damaged_format,
            verified,
            chain,
            runs: Vec::new(),
            tablespaces,
            objects,
            going,
        };

        let pieces =
            catalog.objects.keys().filter(|name| !catalog.is_damaged(name)).filter_map(|name| Piece::parse(name));
        catalog.runs = calc_runs(&catalog.chain, pieces);
        // Without the chain of a newer timeline, the abandoned end of this one would pass for the newest state.
        if let Some(newer) = catalog.pieces().find(|piece| piece.timeline > catalog.chain.timeline) {
            return Err(Error::Missing { name: archive.path(&Chain::name(newer.timeline)) });
        }
        for (name, read) in each(&names, |name| Ok((name, if_intact(archive.get_json(name))?)))? {
            match read {
                Some(manifest) => catalog.backups.push(Backup { flaw: catalog.flaw(&manifest), manifest }),
                None => catalog.unreadable.push(archive.path(name)),
            }
        }
        for id in copied {
            let copy = if_intact(Manifest::out_of_mark(archive, id))?;
            match copy.and_then(|copy| serde_json::from_slice::<Manifest>(&copy).ok()) {
                Some(manifest) => catalog.backups.push(Backup { flaw: catalog.flaw(&manifest), manifest }),
                None => catalog.unreadable.push(archive.path(&Manifest::mark(id))),
            }
            catalog.objects.insert(Manifest::name(id), 0);
        }
        catalog.backups.sort_by_key(|backup| (backup.manifest.end, backup.manifest.finished));
        Ok(catalog)
    }

    /// The same catalog after a verification with this result.
    pub(crate) fn with_verified(mut self, verified: Noted) -> Self {
        self.verified = Some(verified);
        let pieces = self.objects.keys().filter(|name| !self.is_damaged(name)).filter_map(|name| Piece::parse(name));
        self.runs = calc_runs(&self.chain, pieces);
        let flaws: Vec<_> = self.backups.iter().map(|backup| self.flaw(&backup.manifest)).collect();
        self.backups.iter_mut().zip(flaws).for_each(|(backup, flaw)| backup.flaw = flaw);
        self
    }

    /// The backups that can be restored, oldest first.
    pub fn good(&self) -> impl DoubleEndedIterator<Item = &Manifest> {
        self.backups.iter().filter(|backup| backup.flaw.is_none()).map(|backup| &backup.manifest)
    }

    /// The origin, until retention has deleted its delta.
    pub(crate) fn origin_with_delta(&self) -> Option<&Origin> {
        self.origin.as_ref().filter(|origin| origin.parts().all(|name| self.objects.contains_key(&name)))
    }

    /// The old cluster's backup, if the delta and the WAL lead from it into this cluster.
    pub fn upgrade_start(&self) -> Option<&Manifest> {
        let is_intact = self.origin_with_delta()?.parts().all(|name| !self.is_damaged(&name));
        self.converted
            .as_ref()
            .filter(|start| is_intact && self.chain.contains(start.end) && self.run_of(start).is_some())
    }

    pub(crate) fn upgrade_reaches_end(&self) -> bool {
        self.upgrade_start().is_some_and(|start| self.wal_for(start, self.wal_end()).is_some())
    }

    /// The origin, if a restore from this backup must pass through the upgrade.
    pub fn upgrade_after(&self, backup: BackupId) -> Option<&Origin> {
        self.origin.as_ref().filter(|_| !self.objects.contains_key(&Manifest::name(backup)))
    }

    /// All that a restore can start from, oldest first.
    pub(crate) fn starts(&self) -> impl DoubleEndedIterator<Item = &Manifest> {
        self.upgrade_start().into_iter().chain(self.good())
    }

    /// Like [`Self::current`], but the backup may be from before an upgrade.
    pub fn current_start(&self) -> Option<&Manifest> {
        self.current().or_else(|| self.upgrade_start().filter(|_| self.upgrade_reaches_end()))
    }

    /// The newest backup, if the WAL leads from it to the newest state.
    pub fn current(&self) -> Option<&Manifest> {
        let end = self.wal_end();
        let newest = self.good().next_back().filter(|backup| self.tablespace_after(backup).is_none());
        newest.filter(|backup| self.run_of(backup).is_some_and(|run| run.to == end))
    }

    /// Whether the WAL creates a tablespace after the newest backup. No later moment can be restored then.
    pub fn ends_at_tablespace(&self) -> bool {
        self.good().next_back().is_some_and(|backup| self.tablespace_after(backup).is_some())
    }

    /// Where the first record begins that a restore of this backup must not replay.
    fn tablespace_after(&self, backup: &Manifest) -> Option<Lsn> {
        self.tablespaces.iter().find(|mark| mark.end.lsn > backup.start).map(|mark| mark.begin)
    }

    /// The runs, cut in front of each record that creates a tablespace.
    pub(crate) fn replayable_runs(&self) -> Vec<Run> {
        self.runs.iter().flat_map(|run| cut_at_marks(run, &self.tablespaces)).collect()
    }

    /// Where the WAL is known to have come to, also if its last pieces are damaged or gone.
    pub fn wal_end(&self) -> Lsn {
        let listed = calc_runs(&self.chain, self.pieces()).last().map(|run| run.to);
        let fork = self.chain.forks.last().map(|fork| fork.lsn);
        listed.max(fork).max(self.alive().map(|alive| alive.end.lsn)).unwrap_or_default()
    }

    pub fn backup(&self, id: BackupId) -> Result<&Manifest> {
        match self.backups.iter().find(|backup| backup.manifest.id == id) {
            Some(Backup { manifest, flaw: None }) => Ok(manifest),
            Some(Backup { flaw: Some(why), .. }) => {
                Err(Error::Refused(format!("backup {id} cannot be restored: {why}; choose another one")))
            }
            None => Err(Error::Refused(format!(
                "the repository has no backup {id} of this cluster; `pgstead backup list` shows them"
            ))),
        }
    }

    /// Oldest first. Between two ranges the WAL has expired, was lost, or creates a tablespace.
    pub fn restorable(&self) -> Vec<Restorable> {
        self.replayable_runs().iter().filter_map(|run| self.times_of(run)).collect()
    }

    /// The two ends of the newest gap between restorable times, if it lies within the window.
    pub fn gap(&self, window: RecoveryWindow, now: Moment) -> Option<(Moment, Moment)> {
        let stored: Vec<_> = self.runs.iter().filter_map(|run| self.times_of(run)).collect();
        let [.., before, after] = stored[..] else { return None };
        (now.since(after.from) < window.0).then_some((before.until, after.from))
    }

    /// Of everything that the archive holds.
    pub fn size(&self) -> Bytes {
        Bytes(self.objects.values().sum())
    }

    /// Objects that are there and do not open.
    pub fn damaged(&self) -> Vec<String> {
        let found =
            self.verified.iter().flat_map(|verified| &verified.names).filter(|name| self.objects.contains_key(*name));
        found.chain(&self.unreadable).chain(&self.damaged_before).chain(&self.damaged_format).cloned().collect()
    }

    /// How the names of the next backup's drafts begin. Drafts from before the last backup are litter.
    pub(crate) fn draft_prefix(&self) -> String {
        format!("drafts/{}-", self.backups.last().map_or_else(|| "first".into(), |last| last.manifest.id.to_string()))
    }

    /// The names of the next backup's drafts, each with its pack.
    pub(crate) fn drafts(&self) -> impl Iterator<Item = (&String, PackId)> {
        let prefix = self.draft_prefix();
        self.objects
            .keys()
            .filter_map(move |name| Some((name, PackId(u64::from_str_radix(name.strip_prefix(&prefix)?, 16).ok()?))))
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = Piece> {
        self.objects.keys().filter_map(|name| Piece::parse(name))
    }

    /// A deposed leader may go on writing signs of life, and knows nothing of newer commits. So a sign counts only if its timeline
    /// goes on behind it: the writer still led the cluster then.
    fn signs_of_life(&self) -> impl Iterator<Item = Alive> {
        let names = self.objects.range("alive/".to_string().."alive0".to_string());
        let signs = names.filter_map(|(name, _)| Alive::parse(name));
        let parts: BTreeMap<_, _> = self.chain.parts().collect();
        signs.filter(move |alive| parts.get(&alive.end.timeline).is_some_and(|part| part.contains(&alive.end.lsn)))
    }

    pub(crate) fn alive(&self) -> Option<Alive> {
        self.signs_of_life().max()
    }

    pub(crate) fn alive_in(&self, run: &Run) -> Option<Alive> {
        self.signs_of_life().filter(|alive| (run.from..=run.to).contains(&alive.end.lsn)).max()
    }

    pub(crate) fn good_in<'a>(&'a self, run: &'a Run) -> impl DoubleEndedIterator<Item = &'a Manifest> {
        self.starts().filter(|backup| run.from < backup.end.lsn && backup.end.lsn <= run.to)
    }

    pub(crate) fn times_of(&self, run: &Run) -> Option<Restorable> {
        let (first, last) = (self.good_in(run).next()?, self.good_in(run).next_back()?);
        // The last stamp, not the greatest: a clock that once ran ahead proves nothing about later commits.
        let stamp = run.spans.iter().rev().filter(|span| span.to == span.piece.to).find_map(|span| span.piece.times);
        let alive = self.alive_in(run).map(|alive| alive.at);
        let cut = self.tablespaces.iter().filter(|mark| mark.begin == run.to).map(|mark| mark.until).max();
        let until = stamp.map(|(_, last)| last).max(alive).max(cut).unwrap_or_default().max(last.finished);
        Some(Restorable {
            from: self.good_in(run).map(|backup| backup.finished).fold(first.finished, Moment::min),
            until,
        })
    }

    /// Postgres reads the header of a segment before any record in it.
    pub(crate) fn wal_begin(&self, backup: &Manifest) -> Lsn {
        self.chain.segment(backup.start).start
    }

    pub(crate) fn run_of(&self, backup: &Manifest) -> Option<&Run> {
        self.runs.iter().find(|run| run.from <= self.wal_begin(backup) && backup.end.lsn <= run.to)
    }

    /// Exactly the WAL that leads from a backup to `stop`.
    pub(crate) fn wal_for(&self, backup: &Manifest, stop: Lsn) -> Option<Vec<Span>> {
        let run = self.run_of(backup).filter(|run| (backup.end.lsn..=run.to).contains(&stop))?;
        if self.tablespace_after(backup).is_some_and(|begin| begin < stop) {
            return None;
        }
        Some(run.between(self.wal_begin(backup), stop))
    }

    pub(crate) fn wal_between(&self, from: Position, stop: Position) -> Result<Vec<Span>> {
        let is_on_chain = self.chain.leads_through(from) && self.chain.contains(stop) && from.lsn <= stop.lsn;
        let run = self.runs.iter().find(|run| is_on_chain && run.from <= from.lsn && stop.lsn <= run.to);
        run.map(|run| run.between(from.lsn, stop.lsn)).ok_or_else(|| {
            Error::Refused(format!(
                "the WAL in the repository does not lead from {from} to {stop}; choose another target"
            ))
        })
    }

    pub(crate) fn flaw(&self, backup: &Manifest) -> Option<String> {
        if let Some((pack, _)) = backup.contents.packs.iter().find(|(id, size)| !self.has_pack(**id, **size)) {
            return Some(format!("{} is missing or damaged", pack.name()));
        }
        if !self.chain.contains(backup.end) {
            return Some("a failover has abandoned the end of its WAL".to_string());
        }
        if self.tablespace_after(backup).is_some_and(|begin| begin < backup.end.lsn) {
            return Some("a tablespace was created while it was taken".to_string());
        }
        self.run_of(backup)
            .is_none()
            .then(|| format!("WAL between {} and {} is missing or damaged", self.wal_begin(backup), backup.end.lsn))
    }

    pub(crate) fn has_pack(&self, id: PackId, size: Bytes) -> bool {
        self.objects.get(&id.name()) == Some(&size.0) && !self.is_damaged(&id.name())
    }

    fn is_damaged(&self, name: &str) -> bool {
        self.verified.as_ref().is_some_and(|verified| verified.names.contains(name))
    }

    /// Whether a running or interrupted removal has listed something that this backup needs.
    pub(crate) fn is_being_removed(&self, backup: &Manifest) -> bool {
        let mut needed = BTreeSet::from([Manifest::name(backup.id)]);
        needed.extend(backup.contents.packs.keys().map(|pack| pack.name()));
        needed.extend(self.wal_for(backup, backup.end.lsn).iter().flatten().map(|span| span.piece.name()));
        self.going.iter().any(|(name, list)| name.starts_with(REMOVAL_LIST) && !list.names.is_disjoint(&needed))
    }

    /// The objects that any list of deletions names. Each wake of a sleeping cluster adds a list, so call this outside of loops.
    pub(crate) fn going_names(&self) -> BTreeSet<&String> {
        self.going.values().flat_map(|list| &list.names).collect()
    }
}
