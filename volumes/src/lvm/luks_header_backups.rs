//! Backs up LUKS headers, without which no key unlocks a volume. Each volume has one header backup, taken after its last key rotation.
//!
//! ```text
//! <directory>/<volume id>-<key number>.luks        for luksHeaderRestore, mode 0600
//! <directory>/<volume id>-wal-<key number>.luks    the same for a separate WAL volume
//! ```

use super::part_id::PartId;
use super::spawn_work::blocking;
use super::{Inner, luks};
use crate::driver::VolumeError;
use pgstead_lvm::LvName;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

const NEW: &str = ".new";
/// How many header backups of volumes that no longer exist are kept. A volume may seem gone only because LVM's metadata was lost.
const GONE_MAX: usize = 64;

impl Inner {
    /// Backs up the LUKS headers of the active volumes. Each volume comes with the number of its current key.
    pub async fn save_headers(&self, dir: &Path, volumes: Vec<(PartId, LvName, u32)>) -> Result<(), VolumeError> {
        if volumes.is_empty() {
            return Ok(());
        }
        let made = dir.to_path_buf();
        blocking(move || {
            DirBuilder::new().recursive(true).mode(0o700).create(&made).map_err(VolumeError::io("make", &made))
        })
        .await?;
        let (mut saved, mut failed) = (Vec::new(), None);
        for (of, name, key) in &volumes {
            let to = dir.join(file_name(*of, *key));
            if to.exists() {
                saved.push((*of, *key));
                continue;
            }
            let (new, device) = (dir.join(NEW), self.path(name.clone()).device());
            remove(&new)?;
            // One damaged header must not stop the backup of the other headers. The damaged volume keeps its earlier backup.
            match luks::save_header(&device, &new).await {
                Ok(()) => {
                    blocking(move || put(&new, &to)).await?;
                    saved.push((*of, *key));
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        let dir = dir.to_path_buf();
        blocking(move || prune(&dir, &saved)).await?;
        failed.map_or(Ok(()), Err)
    }
}

fn file_name(id: PartId, key: u32) -> String {
    format!("{id}-{key:06}.luks")
}

fn remove(path: &Path) -> Result<(), VolumeError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(VolumeError::io("remove", path)(error)),
        _ => Ok(()),
    }
}

fn put(new: &Path, to: &Path) -> Result<(), VolumeError> {
    fs::set_permissions(new, Permissions::from_mode(0o600)).map_err(VolumeError::io("set the mode of", new))?;
    let sync = |path: &Path| File::open(path).and_then(|file| file.sync_all()).map_err(VolumeError::io("sync", path));
    sync(new)?;
    fs::rename(new, to).map_err(VolumeError::io("rename to its final name", new))?;
    sync(to.parent().unwrap_or(to))
}

/// Deletes header backups from before a key rotation, which the retired key would still unlock. Also limits the backups of removed volumes.
fn prune(dir: &Path, volumes: &[(PartId, u32)]) -> Result<(), VolumeError> {
    let mut gone = Vec::new();
    for entry in fs::read_dir(dir).map_err(VolumeError::io("list", dir))? {
        let path = entry.map_err(VolumeError::io("list", dir))?.path();
        let Some((id, key)) = read_name(&path) else { continue };
        match volumes.iter().find(|(there, _)| *there == id) {
            Some((_, now)) if *now != key => remove(&path)?,
            Some(_) => {}
            None => gone.push((fs::metadata(&path).and_then(|found| found.modified()).ok(), path)),
        }
    }
    gone.sort();
    for (_, path) in gone.iter().rev().skip(GONE_MAX) {
        remove(path)?;
    }
    Ok(())
}

fn read_name(path: &Path) -> Option<(PartId, u32)> {
    let (id, key) = path.file_name()?.to_str()?.strip_suffix(".luks")?.rsplit_once('-')?;
    Some((id.parse().ok()?, key.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::Part;
    use pgstead_types::VolumeId;

    fn of(id: u128) -> PartId {
        VolumeId::from_u128(id).into()
    }

    #[test]
    fn a_header_is_kept_until_its_volume_has_another_key() {
        let home = tempfile::tempdir().unwrap();
        let (id, gone) = (of(7), PartId { part: Part::Wal, ..of(8) });
        for name in [file_name(id, 1), file_name(id, 2), file_name(gone, 1), "notes".to_string()] {
            fs::write(home.path().join(name), "x").unwrap();
        }
        prune(home.path(), &[(id, 2)]).unwrap();
        let is_there = |name: String| home.path().join(name).exists();
        assert!(!is_there(file_name(id, 1)) && is_there(file_name(id, 2)));
        assert!(is_there(file_name(gone, 1)) && is_there("notes".to_string()));
        for number in 100..100 + GONE_MAX as u128 {
            fs::write(home.path().join(file_name(of(number), 1)), "x").unwrap();
        }
        prune(home.path(), &[(id, 2)]).unwrap();
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), GONE_MAX + 2);
        assert!(is_there(file_name(id, 2)));
    }

    #[test]
    fn a_header_backup_gets_its_name_and_mode_0600() {
        let home = tempfile::tempdir().unwrap();
        let (new, to) = (home.path().join(NEW), home.path().join(file_name(of(7), 1)));
        fs::write(&new, "x").unwrap();
        put(&new, &to).unwrap();
        assert_eq!(fs::metadata(&to).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!new.exists());
        assert_eq!(read_name(&to), Some((of(7), 1)));
    }
}
