//! The directory of a pool's metadata backups. Each backup is written under a temporary name and renamed after it is synced.
//! The newest few backups are kept. A backup that equals the previous one is discarded.
//!
//! ```text
//! <directory>/<number>-<time>/group.vg     for vgcfgrestore
//! <directory>/<number>-<time>/pool.xml     for thin_restore
//! <directory>/.new/                        being written, or interrupted
//! ```

use crate::driver::{BackedUp, VolumeError};
use pgstead_types::{Bytes, WallTime};
use rustix::fs::statvfs;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

const NEW: &str = ".new";
const GROUP: &str = "group.vg";
const MAPPINGS: &str = "pool.xml";
/// The attribute in the first line of a `thin_dump` output if the number of data blocks is unknown.
const BLOCKS_UNKNOWN: &str = "nr_data_blocks=\"0\"";
const FIRST_LINE_MAX: u64 = 4096;
/// The most metadata backups that are kept. They cover a day or more if the pool changes rarely.
const KEPT_MAX: usize = 8;
/// The limit for the total size of all backups. The dump of a large pool with many snapshots has gigabytes. `KEPT_MIN` backups always stay.
const KEPT_BYTES_MAX: Bytes = Bytes(4 << 30);
const KEPT_MIN: usize = 2;
const ONE_BYTES_MAX: Bytes = Bytes(2 << 30);
/// The free space that a metadata backup must leave, because the node's own state is on the same disk.
const ROOM_FOR_OTHERS: Bytes = Bytes(128 << 20);

#[derive(Clone, Debug)]
pub struct BackupDirectory {
    dir: PathBuf,
}

impl BackupDirectory {
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf() }
    }
    pub fn dir(&self) -> &Path {
        &self.dir
    }
    pub fn group(&self) -> PathBuf {
        self.dir.join(NEW).join(GROUP)
    }
    pub fn mappings(&self) -> PathBuf {
        self.dir.join(NEW).join(MAPPINGS)
    }
    pub fn mappings_size(&self) -> Bytes {
        fs::metadata(self.mappings()).map(|found| Bytes(found.len())).unwrap_or_default()
    }

    /// Returns whether an interrupted backup has left its temporary directory behind.
    pub fn was_interrupted(&self) -> bool {
        self.dir.join(NEW).exists()
    }

    /// Creates an empty temporary directory for a backup. Returns the size limit for the dump, or the reason why there is too little space.
    pub fn begin(&self) -> Result<Result<Bytes, String>, VolumeError> {
        make_private(&self.dir)?;
        self.discard()?;
        let new = self.dir.join(NEW);
        let found = statvfs(&self.dir).map_err(|errno| VolumeError::io("measure", &self.dir)(errno.into()))?;
        let free = Bytes(found.f_bavail.saturating_mul(found.f_frsize));
        if free <= ROOM_FOR_OTHERS {
            let dir = self.dir.display();
            return Ok(Err(format!("{free} are free at {dir}, expected more than {ROOM_FOR_OTHERS}; free some space")));
        }
        make_private(&new)?;
        sync(&self.dir)?;
        Ok(Ok(Bytes((free.0 - ROOM_FOR_OTHERS.0) / 2).min(ONE_BYTES_MAX)))
    }

    /// Writes the number of data blocks into the dump. A metadata snapshot lacks that number, and `thin_restore` needs it.
    pub fn write_block_count(&self, blocks: u64) -> Result<(), VolumeError> {
        let (from, to) = (self.mappings(), self.dir.join(NEW).join("whole"));
        let failed = || VolumeError::io("complete", &from);
        let mut text = BufReader::new(File::open(&from).map_err(failed())?);
        let mut first = String::new();
        (&mut text).take(FIRST_LINE_MAX).read_line(&mut first).map_err(failed())?;
        if first.contains(BLOCKS_UNKNOWN) {
            let mut whole = File::create(&to).map_err(failed())?;
            let first = first.replacen(BLOCKS_UNKNOWN, &format!("nr_data_blocks=\"{blocks}\""), 1);
            whole.write_all(first.as_bytes()).map_err(failed())?;
            io::copy(&mut text, &mut whole).map_err(failed())?;
            fs::rename(&to, &from).map_err(failed())?;
        }
        Ok(())
    }

    pub fn discard(&self) -> Result<(), VolumeError> {
        remove(&self.dir.join(NEW))
    }

    /// Publishes the new metadata backup, unless it equals the previous one.
    pub fn finish(&self) -> Result<BackedUp, VolumeError> {
        let (new, before) = (self.dir.join(NEW), self.all()?);
        if let Some((_, newest)) = before.last()
            && has_same_metadata(newest, &new)?
        {
            self.discard()?;
            return Ok(BackedUp::Unchanged);
        }
        for file in [self.group(), self.mappings()] {
            fs::set_permissions(&file, Permissions::from_mode(0o600))
                .map_err(VolumeError::io("set the mode of", &file))?;
            sync(&file)?;
        }
        sync(&new)?;
        // Backups are ordered by number, because the clock may have been set back.
        let number = before.last().map_or(1, |(number, _)| number.saturating_add(1));
        let time = WallTime::now().to_string().replace(':', "-");
        let path = self.dir.join(format!("{number:06}-{time}"));
        fs::rename(&new, &path).map_err(VolumeError::io("rename to its final name", &new))?;
        sync(&self.dir)?;
        self.prune()?;
        Ok(BackedUp::Written(path))
    }

    fn prune(&self) -> Result<(), VolumeError> {
        let all = self.all()?;
        let mut bytes = 0u64;
        for (index, (_, path)) in all.iter().rev().enumerate() {
            bytes = bytes.saturating_add(size(path));
            if index >= KEPT_MAX || (index >= KEPT_MIN && bytes > KEPT_BYTES_MAX.0) {
                remove(path)?;
            }
        }
        Ok(())
    }

    /// Lists the backups, sorted by number. Entries with other names are ignored.
    fn all(&self) -> Result<Vec<(u64, PathBuf)>, VolumeError> {
        let failed = || VolumeError::io("list", &self.dir);
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(failed())? {
            let path = entry.map_err(failed())?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let number = name.and_then(|name| name.split_once('-')).and_then(|(number, _)| number.parse().ok());
            all.extend(number.map(|number| (number, path)));
        }
        all.sort();
        Ok(all)
    }
}

fn make_private(dir: &Path) -> Result<(), VolumeError> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(VolumeError::io("make", dir))?;
    fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(VolumeError::io("set the mode of", dir))
}

fn remove(dir: &Path) -> Result<(), VolumeError> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(VolumeError::io("remove", dir)(error)),
        _ => Ok(()),
    }
}

fn sync(path: &Path) -> Result<(), VolumeError> {
    File::open(path).and_then(|file| file.sync_all()).map_err(VolumeError::io("sync", path))
}

fn size(backup: &Path) -> u64 {
    let of = |name| fs::metadata(backup.join(name)).map(|found| found.len()).unwrap_or_default();
    of(GROUP).saturating_add(of(MAPPINGS))
}

/// Returns whether two backups contain the same metadata. An unreadable earlier backup counts as different.
fn has_same_metadata(one: &Path, other: &Path) -> Result<bool, VolumeError> {
    let read = |dir: &Path| fs::read_to_string(dir.join(GROUP)).map_err(VolumeError::io("read", dir.join(GROUP)));
    let Ok(before) = read(one) else { return Ok(false) };
    let same_group = without_header(&before).eq(without_header(&read(other)?));
    let same = || same_bytes(&one.join(MAPPINGS), &other.join(MAPPINGS)).unwrap_or(false);
    Ok(same_group && same())
}

/// Returns the lines of a `vgcfgbackup` file, without the header lines that say when and why it was written.
fn without_header(text: &str) -> impl Iterator<Item = &str> {
    const HEADER_LINES: [&str; 4] = ["#", "description =", "creation_host =", "creation_time ="];
    // Only the header lines of the `vgcfgbackup` file are dropped. Each logical volume's entry also has lines such as `creation_time =`,
    // but those are indented and so do not match.
    text.lines().filter(|line| !HEADER_LINES.iter().any(|begin| line.starts_with(begin)))
}

fn same_bytes(one: &Path, other: &Path) -> io::Result<bool> {
    let (one, other) = (File::open(one)?, File::open(other)?);
    if one.metadata()?.len() != other.metadata()?.len() {
        return Ok(false);
    }
    let (mut one, mut other) = (BufReader::new(one), BufReader::new(other));
    loop {
        let (a, b) = (one.fill_buf()?, other.fill_buf()?);
        let some = a.len().min(b.len());
        if some == 0 {
            return Ok(a.len() == b.len());
        }
        if a[..some] != b[..some] {
            return Ok(false);
        }
        one.consume(some);
        other.consume(some);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(backups: &BackupDirectory, time: &str, group: &str, mappings: &str) -> BackedUp {
        backups.begin().unwrap().unwrap();
        let group = format!("# Generated by LVM2: {time}\n\ncreation_time = {time}\nnvme {{\n\t{group}\n}}\n");
        fs::write(backups.group(), group).unwrap();
        fs::write(backups.mappings(), mappings).unwrap();
        backups.finish().unwrap()
    }

    #[test]
    fn a_backup_that_equals_the_previous_one_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let backups = BackupDirectory::new(&dir.path().join("nvme"));
        let BackedUp::Written(first) = write(&backups, "1", "seqno = 1", "<a/>") else { panic!("there was none") };
        assert_eq!(write(&backups, "2", "seqno = 1", "<a/>"), BackedUp::Unchanged);
        assert!(matches!(write(&backups, "3", "seqno = 1", "<b/>"), BackedUp::Written(_)));
        assert!(matches!(write(&backups, "4", "seqno = 2", "<b/>"), BackedUp::Written(_)));
        assert_eq!(fs::read_to_string(first.join(MAPPINGS)).unwrap(), "<a/>");
        for (path, mode) in [(backups.dir().to_path_buf(), 0o700), (first.clone(), 0o700), (first.join(GROUP), 0o600)] {
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode, "{}", path.display());
        }
    }

    #[test]
    fn old_backups_are_pruned_and_other_files_stay() {
        let dir = tempfile::tempdir().unwrap();
        let backups = BackupDirectory::new(dir.path());
        fs::write(dir.path().join("notes"), "mine").unwrap();
        for number in 0..KEPT_MAX + 3 {
            write(&backups, "1", &format!("seqno = {number}"), "<a/>");
        }
        let all = backups.all().unwrap();
        assert_eq!(all.len(), KEPT_MAX);
        assert_eq!(all.last().unwrap().0, KEPT_MAX as u64 + 3);
        assert!(dir.path().join("notes").exists());
    }

    #[test]
    fn an_interrupted_backup_is_not_listed_and_starts_again() {
        let dir = tempfile::tempdir().unwrap();
        let backups = BackupDirectory::new(dir.path());
        assert!(!backups.was_interrupted());
        backups.begin().unwrap().unwrap();
        fs::write(backups.mappings(), "<half").unwrap();
        assert!(backups.was_interrupted() && backups.all().unwrap().is_empty());
        backups.begin().unwrap().unwrap();
        assert!(!backups.mappings().exists());
    }

    #[test]
    fn a_missing_block_count_is_written_into_the_dump() {
        let dir = tempfile::tempdir().unwrap();
        let backups = BackupDirectory::new(dir.path());
        for (dumped, expected) in [("0", "8"), ("7", "7")] {
            let text = |blocks: &str| {
                format!("<superblock version=\"2\" nr_data_blocks=\"{blocks}\">\n  <device/>\n</superblock>\n")
            };
            backups.begin().unwrap().unwrap();
            fs::write(backups.mappings(), text(dumped)).unwrap();
            backups.write_block_count(8).unwrap();
            assert_eq!(fs::read_to_string(backups.mappings()).unwrap(), text(expected));
        }
    }

    #[test]
    fn files_of_equal_length_are_compared_by_content() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: String| {
            let path = dir.path().join(name);
            fs::write(&path, text).unwrap();
            path
        };
        let long = "x".repeat(100_000);
        let (a, b) = (file("a", format!("{long}a")), file("b", format!("{long}b")));
        assert!(same_bytes(&a, &a).unwrap() && !same_bytes(&a, &b).unwrap());
    }
}
