//! Marks a backup so that nothing deletes it, and takes the mark away.
//!
//! Retention may be running elsewhere, and there is no lock. `keep` writes the mark and then looks for the manifest. Retention deletes
//! manifests and then looks for marks, before it deletes anything else. So at least one of the two sees the other.
//!
//! A removal deletes manifests last. It writes a list of its objects and then looks for marks, and `keep` looks for such a list after it
//! has written the mark. A removal that cannot write its list takes the order of retention.

use crate::base_format::manifest::Manifest;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::repository::Archive;
use pgstead_types::BackupId;

/// `catalog` may be stale. Returns the catalog with the mark in it.
pub fn keep(archive: &Archive, catalog: &Catalog, id: BackupId) -> Result<Catalog> {
    check_keepable(catalog, id)?;
    let too_late = |error: Error| match error {
        Error::Missing { .. } => Error::Refused(format!(
            "backup {id} was being deleted when it was to be kept; when that has ended, `pgstead backup list` shows whether it is whole and kept"
        )),
        other => other,
    };
    let mark = Manifest::as_mark(archive, id).map_err(too_late)?;
    archive.put(&Manifest::mark(id), &mark)?;
    // The mark stays even if this fails: another request may have set it in time.
    archive.get(&Manifest::name(id)).map_err(too_late)?;
    let catalog = Catalog::read(archive)?;
    check_keepable(&catalog, id)?;
    Ok(catalog)
}

fn check_keepable(catalog: &Catalog, id: BackupId) -> Result<()> {
    if catalog.is_being_removed(catalog.backup(id)?) {
        return Err(Error::Refused(format!(
            "a removal is deleting backup {id}; when that has ended, `pgstead backup list` shows whether it is whole and kept. \
             After an interrupted removal, try again when retention or `pgstead backup expire` has run a day later"
        )));
    }
    Ok(())
}

/// From now on the policy decides about the backup again.
pub fn release(archive: &Archive, id: BackupId) -> Result<Catalog> {
    let (manifest, mark, stored) = (Manifest::name(id), Manifest::mark(id), archive.list("backups")?);
    if stored.contains_key(&mark) {
        if archive.repository.is_append_only {
            return Err(Error::Refused(format!(
                "the repository is append-only, so the hosts cannot undo this; delete the object {} with an access key that can",
                archive.path(&mark)
            )));
        }
        if !stored.contains_key(&manifest) {
            archive.put(&manifest, &Manifest::out_of_mark(archive, id)?)?;
        }
        archive.repository.check_writable()?;
        archive.delete(&mark)?;
    }
    Catalog::read(archive)
}
