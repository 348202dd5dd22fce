//! Deletes what the policy no longer needs, in two phases: an object is listed first, and deleted a day later if it is still not
//! needed. `calc_unneeded` decides, and is pure.

use crate::base_format::manifest::Manifest;
use crate::catalog::{Catalog, Noted};
use crate::error::{Error, Result};
use crate::repository::{Archive, json};
use crate::wal::index::Indexed;
use crate::wal::piece::{Alive, Piece};
use crate::work::{Progress, each};
use pgstead_types::backups::{BackupSchedule, Moment, RecoveryWindow};
use pgstead_types::{BackupId, Bytes};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// Between the two phases: time for a person to correct a policy.
const GRACE: Duration = Duration::from_hours(24);

/// The newest backup that is older than the window, or else the oldest. `good` is oldest first.
///
/// From one backup to the next at most one interval is counted. So neither an outage nor a clock that jumps ages them all at once.
fn calc_anchor<'a>(
    good: &[&'a Manifest],
    interval: Duration,
    window: RecoveryWindow,
    now: Moment,
) -> Option<&'a Manifest> {
    find_beyond(good, interval, window, now).or(good.first().copied())
}

fn find_beyond<'a>(
    good: &[&'a Manifest],
    interval: Duration,
    window: RecoveryWindow,
    now: Moment,
) -> Option<&'a Manifest> {
    let (mut age, mut later) = (Duration::ZERO, now);
    let beyond = good.iter().rev().find(|backup| {
        age += later.since(backup.finished).min(interval);
        later = backup.finished;
        age >= window.0 && now.since(backup.finished) >= window.0
    });
    beyond.copied()
}

/// For each rule, the first backup of each of the newest periods that have one.
fn calc_scheduled(good: &[&Manifest], schedule: &BackupSchedule) -> BTreeSet<BackupId> {
    let mut kept = BTreeSet::new();
    for rule in schedule.rules() {
        let period = |backup: &Manifest| rule.period_of(backup.begun);
        let periods = good.chunk_by(|one, next| period(one) == period(next));
        kept.extend(periods.rev().take(rule.periods() as usize).map(|backups| backups[0].id));
    }
    kept
}

pub(crate) fn calc_unneeded(
    catalog: &Catalog,
    schedule: &BackupSchedule,
    window: RecoveryWindow,
    now: Moment,
) -> BTreeSet<String> {
    let good: Vec<&Manifest> = catalog.good().collect();
    let Some(anchor) = calc_anchor(&good, schedule.interval(), window, now) else { return BTreeSet::new() };
    // A damaged backup replaces no good one, and stays as long as a good one would: somebody may put the missing object back.
    let all: Vec<&Manifest> = catalog.backups.iter().map(|backup| &backup.manifest).collect();
    let anchor =
        calc_anchor(&all, schedule.interval(), window, now).filter(|older| older.end < anchor.end).unwrap_or(anchor);
    let scheduled = &calc_scheduled(&good, schedule) | &calc_scheduled(&all, schedule);
    let wal_begin = all.iter().filter(|backup| backup.end >= anchor.end).map(|backup| catalog.wal_begin(backup)).min();
    // Until a backup is older than the window, the window begins with the upgrade that made the cluster.
    let origin = catalog.origin_with_delta().filter(|_| find_beyond(&good, schedule.interval(), window, now).is_none());
    let wal_begin = origin.map(|origin| catalog.chain.segment(origin.start).start).or(wal_begin);
    let mut needed: BTreeSet<String> = origin.iter().flat_map(|origin| origin.parts()).collect();
    let is_chosen = |id: &BackupId| scheduled.contains(id) || catalog.kept.contains(id);
    for backup in all.into_iter().filter(|backup| backup.end >= anchor.end || is_chosen(&backup.id)) {
        needed.insert(Manifest::name(backup.id));
        needed.extend(backup.contents.packs.keys().map(|pack| pack.name()));
        needed.extend(catalog.wal_for(backup, backup.end.lsn).iter().flatten().map(|span| span.piece.name()));
        // The rest of its WAL stays too, because somebody may put the missing piece back.
        if catalog.kept.contains(&backup.id) && catalog.wal_for(backup, backup.end.lsn).is_none() {
            let overlaps = |piece: &Piece| catalog.wal_begin(backup) < piece.to && piece.from < backup.end.lsn;
            needed.extend(catalog.pieces().filter(overlaps).map(|piece| piece.name()));
        }
    }
    needed.extend(catalog.alive().map(|alive| alive.name()));
    needed.extend(catalog.replayable_runs().iter().filter_map(|run| catalog.alive_in(run)).map(|alive| alive.name()));
    // A backup may be under way, or about to resume.
    needed.extend(catalog.drafts().flat_map(|(name, pack)| [name.clone(), pack.name()]));
    // Each chain lists all earlier timelines, and only the newest one is read. A cluster that sleeps gets a timeline at every wake.
    let chains = catalog.objects.keys().filter(|name| name.starts_with("chain/"));
    needed.extend(chains.rev().take(pgstead_types::sleep::TIMELINES_KEPT as usize).cloned());
    let used = used_pieces(catalog);
    let expires = |name: &&String| match Piece::parse(name) {
        Some(piece) => Some(piece.to) <= wal_begin || merged_into(&used, &piece).is_some(),
        None => {
            ["backups/", "packs/", "drafts/", "upgrade/delta-", "chain/"].iter().any(|folder| name.starts_with(folder))
                || Alive::parse(name).is_some()
                || Indexed::parse(name).is_some_and(|indexed| Some(indexed.to) <= wal_begin)
        }
    };
    catalog.objects.keys().filter(|name| !needed.contains(*name)).filter(expires).cloned().collect()
}

/// The pieces that restores read, by where their use begins.
fn used_pieces(catalog: &Catalog) -> BTreeMap<u64, Piece> {
    catalog.runs.iter().flat_map(|run| &run.spans).map(|span| (span.from.0, span.piece)).collect()
}

fn merged_into<'a>(used: &'a BTreeMap<u64, Piece>, piece: &Piece) -> Option<&'a Piece> {
    let (_, larger) = used.range(..=piece.from.0).next_back()?;
    (larger != piece && larger.timeline == piece.timeline && piece.to <= larger.to).then_some(larger)
}

/// A merged piece is about to be the only copy of its parts, so it must open before they are deleted.
pub(crate) fn check_merged<'a>(
    archive: &Archive,
    catalog: &Catalog,
    doomed: impl Iterator<Item = &'a String>,
) -> Result<()> {
    let used = used_pieces(catalog);
    let mut merged: Vec<&Piece> = doomed.filter_map(|name| merged_into(&used, &Piece::parse(name)?)).collect();
    merged.dedup();
    each(&merged, |piece| piece.read(archive).map(drop)).map(drop)
}

/// Whether a backup was marked as kept after the catalog was read.
pub(crate) fn has_new_marks(archive: &Archive, catalog: &Catalog) -> Result<bool> {
    let stored = archive.list("backups")?;
    Ok(stored.keys().filter_map(|name| Manifest::parse_mark(name)).any(|id| !catalog.kept.contains(&id)))
}

pub(crate) fn unreadable(manifest: &str) -> Error {
    Error::Refused(format!(
        "{manifest} cannot be read, so nobody knows what it needs; put it back from a copy, or delete it"
    ))
}

/// A backup, as people recognise it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Dated {
    pub id: BackupId,
    pub finished: Moment,
}

/// The backups whose manifests are among these objects, oldest first.
pub(crate) fn backups_among(catalog: &Catalog, names: &BTreeSet<String>) -> Vec<Dated> {
    let all = catalog.backups.iter().map(|backup| Dated { id: backup.manifest.id, finished: backup.manifest.finished });
    all.filter(|backup| names.contains(&Manifest::name(backup.id))).collect()
}

/// The sizes of the objects that were deleted and of those that wait for it, and the backups among them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Expired {
    pub deleted: Bytes,
    pub listed: Bytes,
    pub deleted_backups: Vec<Dated>,
    pub listed_backups: Vec<Dated>,
}

/// What is due of both phases.
struct Expiry<'a> {
    unneeded: BTreeSet<String>,
    doomed: BTreeSet<String>,
    /// The lists whose day is over.
    ripe: Vec<&'a String>,
}

impl<'a> Expiry<'a> {
    fn calc(catalog: &'a Catalog, schedule: &BackupSchedule, window: RecoveryWindow, now: Moment) -> Result<Self> {
        if let Some(name) = catalog.unreadable.first() {
            return Err(unreadable(name));
        }
        let unneeded = calc_unneeded(catalog, schedule, window, now);
        let ripe: Vec<_> = catalog.going.iter().filter(|(_, list)| now.since(list.at) >= GRACE).collect();
        let due: BTreeSet<String> =
            ripe.iter().flat_map(|(_, list)| list.names.intersection(&unneeded)).cloned().collect();

        // A backup whose own day is not over keeps all that it needs.
        let mut spared = BTreeSet::new();
        for backup in catalog.good().filter(|backup| !due.contains(&Manifest::name(backup.id))) {
            spared.extend(backup.contents.packs.keys().map(|pack| pack.name()));
            spared.extend(catalog.wal_for(backup, backup.end.lsn).iter().flatten().map(|span| span.piece.name()));
        }
        Ok(Self { unneeded, doomed: &due - &spared, ripe: ripe.into_iter().map(|(name, _)| name).collect() })
    }

    fn summary(&self, catalog: &Catalog) -> Expired {
        let size = |names: &BTreeSet<String>| Bytes(names.iter().map(|name| catalog.objects[name]).sum());
        let waiting = &self.unneeded - &self.doomed;
        Expired {
            deleted: size(&self.doomed),
            listed: size(&waiting),
            deleted_backups: backups_among(catalog, &self.doomed),
            listed_backups: backups_among(catalog, &waiting),
        }
    }
}

/// Says what [`expire`] would do.
pub fn plan_expiry(
    catalog: &Catalog,
    schedule: &BackupSchedule,
    window: RecoveryWindow,
    now: Moment,
) -> Result<Expired> {
    Ok(Expiry::calc(catalog, schedule, window, now)?.summary(catalog))
}

/// Does what is due of both phases.
pub fn expire(
    archive: &Archive,
    schedule: &BackupSchedule,
    window: RecoveryWindow,
    now: Moment,
    progress: &Progress,
) -> Result<Expired> {
    loop {
        if let Some(expired) = expire_from(archive, &Catalog::read(archive)?, (schedule, window), now, progress)? {
            return Ok(expired);
        }
    }
}

/// `None` if a backup has been kept since the catalog was read, so that the work must begin again.
pub(crate) fn expire_from(
    archive: &Archive,
    catalog: &Catalog,
    (schedule, window): (&BackupSchedule, RecoveryWindow),
    now: Moment,
    progress: &Progress,
) -> Result<Option<Expired>> {
    let expiry = Expiry::calc(catalog, schedule, window, now)?;
    let (expired, Expiry { unneeded, doomed, ripe }) = (expiry.summary(catalog), expiry);
    check_merged(archive, catalog, doomed.iter())?;

    // Manifests go first and lists last, so an interruption leaves only litter that is still listed.
    let (manifests, others): (Vec<_>, Vec<_>) = doomed.iter().partition(|name| name.starts_with("backups/"));
    let delete = |names: &[&String]| each(names, |name| progress.check().and_then(|()| archive.delete(name)));
    delete(&manifests)?;
    // This look must come after the manifests are gone. `keep` says why.
    if !doomed.is_empty() && has_new_marks(archive, catalog)? {
        return Ok(None);
    }
    delete(&others)?;
    delete(&ripe)?;
    let listed: BTreeSet<&String> =
        catalog.going.values().filter(|list| list.at <= now).flat_map(|list| &list.names).collect();
    let names: BTreeSet<String> = unneeded.into_iter().filter(|name| !listed.contains(name)).collect();
    if !names.is_empty() {
        archive.put(&format!("going/{}", Uuid::now_v7()), &json(&Noted { at: now, names }))?;
    }
    Ok(Some(expired))
}
