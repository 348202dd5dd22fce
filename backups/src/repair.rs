//! Puts `FORMAT` and its copy back from what a deployment has recorded.

use crate::error::{Error, Result, if_intact};
use crate::format::{COPY, Copies, Format, Integrity, Stored};
use crate::repository::{Archive, Repository, decode};
use base64::prelude::{BASE64_STANDARD, Engine};
use pgstead_types::Secret;
use pgstead_types::backups::RecoveryKey;
use pgstead_types::record::RepositoryRecord;

#[derive(Debug)]
pub struct Repaired {
    /// With the wrapped key that the repository now holds.
    pub record: RepositoryRecord,
    /// The objects that were missing or damaged.
    pub written: Vec<String>,
    /// Nothing was left to compare the given recovery key with. From now on it is the one that opens the repository.
    pub has_new_recovery_key: bool,
}

/// A recovery key is checked if it is given. It is required only if the record lacks the wrapped key.
pub fn repair(record: &RepositoryRecord, recovery: Option<&RecoveryKey>) -> Result<Repaired> {
    let repository = Repository::unidentified(record)?;
    let (store, copies) = (&*repository.store, Copies::read(&*repository.store)?);
    check_identity(&repository, &copies)?;
    let (right, has_new_recovery_key) = calc_right(record, repository.expected.as_ref(), &copies, recovery)?;

    let mut wrong: Vec<_> = copies.0.iter().filter(|(_, stored)| !stored.holds(&right)).collect();
    // Missing objects come first, because they need no right to delete.
    wrong.sort_by_key(|(_, stored)| !matches!(stored, Stored::Missing));
    for (name, stored) in &wrong {
        if !matches!(stored, Stored::Missing) {
            if repository.is_append_only {
                return Err(Error::Refused(format!(
                    "{name} is damaged, and the repository is append-only; delete that object with an access key that can, and run the command again"
                )));
            }
            store.delete(name)?;
        }
        right.create(store, name)?;
    }
    if let Some((name, _)) = Copies::read(store)?.0.iter().find(|(_, stored)| !stored.holds(&right)) {
        return Err(Error::Refused(format!(
            "{name} is not what was written; check the store, and run the command again"
        )));
    }
    let wrapped_key = right.encrypted.then(|| Secret::new(BASE64_STANDARD.encode(&right.key)));
    let written = wrong.iter().map(|(name, _)| (*name).to_string()).collect();
    Ok(Repaired { record: RepositoryRecord { wrapped_key, ..record.clone() }, written, has_new_recovery_key })
}

/// Neither an empty mount point nor another repository may get this repository's `FORMAT`.
fn check_identity(repository: &Repository, copies: &Copies) -> Result<()> {
    let formats = copies.parsed();
    if formats.iter().any(|format| format.id != repository.id && format.integrity() == Integrity::Intact) {
        return Err(Error::NotTheOne);
    }
    if let Some(format) = formats.iter().find(|format| format.id == repository.id) {
        return format.check_writable();
    }
    // Only this repository's key opens its objects.
    for (cluster, _) in repository.clusters()? {
        for name in repository.store.list(&repository.archive(cluster).path("chain"), "")?.keys() {
            let opened = repository.store.read(name, None).and_then(|mut frame| repository.key.open(name, &mut frame));
            if if_intact(opened)?.is_some() {
                return Ok(());
            }
        }
    }
    Err(Error::NotTheOne)
}

/// What both objects must hold, and whether the key was wrapped anew for it.
fn calc_right(
    record: &RepositoryRecord,
    expected: Option<&Format>,
    copies: &Copies,
    recovery: Option<&RecoveryKey>,
) -> Result<(Format, bool)> {
    let refuse = |why: &str| Err(Error::Refused(why.into()));
    let recovery = match (recovery, expected) {
        (None, Some(expected)) => return Ok((expected.clone(), false)),
        (None, None) => {
            return refuse("the deployment has no checked copy of this repository's FORMAT; give --recovery-key-file");
        }
        (Some(_), _) if !record.encrypted => return refuse("the repository is not encrypted; give no recovery key"),
        (Some(recovery), _) => recovery,
    };
    let (key, formats) = (decode(&record.key)?, copies.parsed());
    let mut known = expected.into_iter().chain(formats.iter().copied());
    if let Some(opened) = known.find(|format| format.open(recovery).as_ref() == Some(&key)) {
        return Ok((Format::wrapped(record.id, opened.key.clone()), false));
    }
    match expected.or(formats.first().copied()).map(Format::integrity) {
        Some(Integrity::Intact) => {
            refuse("this recovery key does not open the repository; give the key that it was created with")
        }
        // Overwriting a good FORMAT would make the true recovery key useless.
        Some(Integrity::Unknown) => refuse(
            "either this is not the repository's recovery key, or FORMAT is damaged. If you are sure of the key, move FORMAT and FORMAT.copy out of the repository, and run the command again",
        ),
        Some(Integrity::Damaged) | None => Ok((Format::wrap(record.id, &key, recovery), true)),
    }
}

impl Archive {
    /// Writes the copy of `FORMAT` if it is missing, as it is in a repository of version 0.2.0.
    pub fn ensure_format_copy(&self) -> Result<()> {
        let Repository { store, expected, .. } = &self.repository;
        if matches!(Copies::read(&**store)?.0[1], (_, Stored::Missing)) {
            let format = self.repository.format()?;
            format.check_writable()?;
            // An unchecked FORMAT gets no checksum: that would vouch for damage that it may already have.
            expected.as_ref().unwrap_or(&format).create(&**store, COPY)?;
        }
        Ok(())
    }
}
