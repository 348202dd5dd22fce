//! Makes a backup of copied files: the manifest is written last, and only when the WAL that it needs has been read back.

use crate::base_format::manifest::Manifest;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::repository::{Archive, json};
use crate::work::each;

/// Returns the catalog with the new backup in it.
pub fn publish(archive: &Archive, manifest: &Manifest) -> Result<Catalog> {
    let judge = |catalog: &Catalog| {
        let going = catalog.going_names();
        let is_going = manifest.contents.packs.keys().any(|pack| going.contains(&pack.name()));
        match catalog.flaw(manifest).or(is_going.then(|| "retention is deleting a pack of it".to_string())) {
            Some(why) => Err(Error::Refused(format!("the backup is not complete: {why}; take another one"))),
            None => Ok(()),
        }
    };
    let catalog = Catalog::read(archive)?;
    judge(&catalog)?;
    each(&catalog.wal_for(manifest, manifest.end.lsn).unwrap_or_default(), |span| span.piece.read(archive).map(drop))?;
    // An index that does not open would give a listed backup that never restores.
    manifest.contents.read_index(archive)?;
    let mut manifest = manifest.clone();
    if let Some(vanished) = manifest.contents.vanished.take() {
        vanished.check(archive, &catalog, manifest.end.lsn)?;
    }

    let name = Manifest::name(manifest.id);
    archive.put(&name, &json(&manifest))?;
    // This process may have been frozen for days since the last look. From now on retention sees the manifest.
    let catalog = Catalog::read(archive)?;
    if let Err(why) = judge(&catalog) {
        archive.delete(&name)?;
        return Err(why);
    }
    catalog.backup(manifest.id)?;
    let drafts: Vec<String> = archive.list("drafts")?.into_keys().collect();
    if !archive.repository.is_append_only
        && let Err(error) = each(&drafts, |draft| archive.delete(draft))
    {
        tracing::warn!(cluster = %archive.cluster, %error, "cannot delete the drafts of a backup");
    }
    Ok(catalog)
}
