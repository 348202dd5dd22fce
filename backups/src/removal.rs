//! Deletes backups at once, because a person asks for it. It also works on a full store.
//!
//! A backup that is being taken meanwhile builds on the newest one. If that one is removed, `publish` refuses the new backup, or the
//! next listing shows it as flawed. It never counts as good.

use crate::base_format::manifest::Manifest;
use crate::catalog::{Catalog, Noted, REMOVAL_LIST};
use crate::error::{Error, Result};
use crate::repository::{Archive, json};
use crate::retention::{Dated, backups_among, calc_unneeded, check_merged, has_new_marks, unreadable};
use crate::wal::index::Indexed;
use crate::wal::piece::{Piece, calc_runs};
use crate::work::{Progress, each};
use pgstead_types::backups::{BackupSchedule, Moment, RecoveryWindow, Restorable};
use pgstead_types::{BackupId, Bytes, WallTime};
use std::collections::BTreeSet;
use uuid::Uuid;

#[derive(Clone, Debug)]
pub enum Selection {
    /// These backups, with the packs and the WAL that no other backup needs.
    Named(BTreeSet<BackupId>),
    /// All that this policy does not keep.
    Expired { schedule: BackupSchedule, window: RecoveryWindow, now: Moment },
}

#[derive(Clone, Debug)]
pub struct Removal {
    pub backups: Vec<Dated>,
    pub size: Bytes,
    /// The times that can be restored afterwards.
    pub restorable: Vec<Restorable>,
    /// No good backup would be left, or none that reaches the newest state.
    pub takes_last: bool,
    names: BTreeSet<String>,
}

pub fn plan_removal(catalog: &Catalog, selection: &Selection) -> Result<Removal> {
    let names = match selection {
        Selection::Named(ids) => calc_named(catalog, ids)?,
        Selection::Expired { schedule, window, now } => {
            calc_expired(catalog, calc_unneeded(catalog, schedule, *window, *now))
        }
    };
    // Only a person who names it can give up a manifest that does not open. It may be the newest, or kept.
    let is_named = |path: &str| match selection {
        Selection::Named(ids) => ids.iter().any(|id| path.ends_with(&Manifest::name(*id))),
        Selection::Expired { .. } => false,
    };
    if let Some(path) = catalog.unreadable.iter().find(|path| !is_named(path)) {
        return Err(unreadable(path));
    }
    let mut after = calc_without(catalog, &names);
    let restorable = after.restorable();
    // Retention may be deleting a listed backup right now, because it counts on one that is removed here.
    let going = catalog.going_names();
    after.backups.retain(|backup| !going.contains(&Manifest::name(backup.manifest.id)));
    let reach = |of: &Catalog| of.good().next_back().and_then(|newest| of.run_of(newest)).map(|run| run.to);
    let takes_last = catalog.good().any(|backup| names.contains(&Manifest::name(backup.id)))
        && (reach(&after) < reach(catalog) || (catalog.current().is_some() && after.current().is_none()));
    let size = Bytes(names.iter().map(|name| catalog.objects[name]).sum());
    Ok(Removal { backups: backups_among(catalog, &names), size, restorable, takes_last, names })
}

/// The caller has asked about [`Removal::takes_last`], and runs one removal at a time.
pub fn remove(archive: &Archive, catalog: &Catalog, removal: &Removal, progress: &Progress) -> Result<()> {
    archive.repository.check_writable()?;
    let kept = calc_without(catalog, &removal.names);
    check_merged(archive, &kept, removal.names.iter())?;
    // The list must come before the look for marks. `keep` says why.
    let list = format!("{REMOVAL_LIST}{}", Uuid::now_v7());
    let noted = Noted { at: WallTime::now().into(), names: removal.names.clone() };
    let is_listed = archive.put(&list, &json(&noted)).is_ok();
    if has_new_marks(archive, catalog)? {
        archive.delete(&list)?;
        return Err(Error::Refused("a backup has been kept meanwhile, so nothing was deleted; try again".into()));
    }
    progress.begin(removal.size);
    let (manifests, others): (Vec<_>, Vec<_>) = removal.names.iter().partition(|name| name.starts_with("backups/"));
    let delete = |names: &[&String]| {
        each(names, |name| archive.delete(name).and_then(|()| progress.add(catalog.objects[*name]))).map(drop)
    };
    if is_listed {
        // Manifests go last. After an interruption they still name what is left, and the same command finishes the work.
        delete(&others)?;
        delete(&manifests)?;
    } else {
        // A full store takes no list. Only a missing manifest can then stop `keep`, as it does during retention.
        delete(&manifests)?;
        if has_new_marks(archive, catalog)? {
            return Err(Error::Refused(
                "a backup has been kept meanwhile, so the removal has stopped; `pgstead backup list` shows what is left".into(),
            ));
        }
        delete(&others)?;
    }
    if let Err(error) = archive.delete(&list) {
        tracing::warn!(cluster = %archive.cluster, %error, "cannot delete the list of a removal; retention will do that");
    }
    Ok(())
}

fn packs_of<'a>(backups: impl Iterator<Item = &'a Manifest>) -> BTreeSet<String> {
    backups.flat_map(|backup| backup.contents.packs.keys().map(|pack| pack.name())).collect()
}

fn calc_named(catalog: &Catalog, ids: &BTreeSet<BackupId>) -> Result<BTreeSet<String>> {
    if let Some(id) = ids.iter().find(|id| !catalog.objects.contains_key(&Manifest::name(**id))) {
        return Err(Error::Refused(format!(
            "the repository has no backup {id} of this cluster; `pgstead backup list` shows them"
        )));
    }
    if let Some(id) = ids.intersection(&catalog.kept).next() {
        return Err(Error::Refused(format!(
            "backup {id} is kept; to remove it, first run `pgstead backup keep CLUSTER {id} --undo`"
        )));
    }
    let all = || catalog.backups.iter().map(|backup| &backup.manifest);
    let (removed, kept): (Vec<&Manifest>, Vec<&Manifest>) = all().partition(|backup| ids.contains(&backup.id));
    let mut names = packs_of(removed.into_iter());
    // Drafts continue the newest backup, and no later attempt would find them.
    if all().next_back().is_some_and(|newest| ids.contains(&newest.id)) {
        names.extend(catalog.drafts().flat_map(|(name, pack)| [name.clone(), pack.name()]));
    }
    let mut names = &names - &packs_of(kept.iter().copied());
    names.extend(ids.iter().map(|id| Manifest::name(*id)));

    // The next backup needs the WAL from the beginning of the current segment.
    let tail = catalog.chain.segment(catalog.wal_end()).start;
    // A backup that lacks WAL keeps all later WAL: somebody may put the missing piece back.
    let needs = |backup: &Manifest, piece: &Piece| {
        catalog.wal_begin(backup) < piece.to && catalog.run_of(backup).is_none_or(|run| piece.from < run.to)
    };
    let follows_removed = |piece: &Piece| {
        all().rfind(|backup| catalog.wal_begin(backup) < piece.to).is_none_or(|backup| ids.contains(&backup.id))
    };
    let is_spare = |piece: &Piece| {
        piece.to <= tail
            && follows_removed(piece)
            && !kept.iter().copied().chain(&catalog.converted).any(|backup| needs(backup, piece))
    };
    names.extend(catalog.pieces().filter(is_spare).map(|piece| piece.name()));
    let wal = calc_without(catalog, &names).runs;
    let has_no_wal = |indexed: &Indexed| !wal.iter().any(|run| run.from < indexed.to && indexed.from < run.to);
    let index = catalog.objects.keys().filter_map(|name| Indexed::parse(name));
    names.extend(index.filter(has_no_wal).map(|indexed| indexed.name()));
    names.retain(|name| catalog.objects.contains_key(name));
    Ok(names)
}

/// A pack that no manifest and no list names may belong to a backup that is being taken. Retention deletes it a day later.
fn calc_expired(catalog: &Catalog, mut unneeded: BTreeSet<String>) -> BTreeSet<String> {
    let published = packs_of(catalog.backups.iter().map(|backup| &backup.manifest));
    let going = catalog.going_names();
    unneeded.retain(|name| !name.starts_with("packs/") || published.contains(name) || going.contains(name));
    unneeded
}

fn calc_without(catalog: &Catalog, names: &BTreeSet<String>) -> Catalog {
    let mut after = catalog.clone();
    after.objects.retain(|name, _| !names.contains(name));
    after.backups.retain(|backup| !names.contains(&Manifest::name(backup.manifest.id)));
    let used = catalog.runs.iter().flat_map(|run| &run.spans).map(|span| span.piece);
    after.runs = calc_runs(&catalog.chain, used.filter(|piece| !names.contains(&piece.name())));
    after
}
