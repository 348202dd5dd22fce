//! Writes a backup and its WAL into a data folder. The WAL ends exactly where the restore is to stop, and all of it is in place
//! before Postgres starts. So no fault of the store can pass for the end of the WAL.

use crate::base::manifest::{EXTENT, Index, all_pages};
use crate::base::pack::{Batch, Frame};
use crate::base::pages::PAGE;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::work::{Progress, each};
use pgstead_types::{BackupId, Bytes, Position};
use rustix::fs::{Advice, OFlags};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::num::NonZeroU64;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, fchown, lchown};
use std::path::{Component, Path, PathBuf};

/// `into` is empty, but for `pg_wal` where that is a link. Everything gets its owner.
pub fn restore(archive: &Archive, backup: BackupId, stop: Position, into: &Path, progress: &Progress) -> Result<()> {
    let catalog = Catalog::read(archive)?;
    let (backup, chain) = (catalog.backup(backup)?, &catalog.chain);
    let wal = catalog.wal_for(backup, stop.lsn).filter(|_| chain.contains(stop));
    let wal = wal.ok_or_else(|| {
        Error::Refused(format!(
            "the WAL up to {stop} is no longer part of the cluster's history; plan the restore again"
        ))
    })?;
    let index = backup.contents.read_index(archive)?;
    let begin = catalog.wal_begin(backup);
    progress.begin(Bytes(backup.contents.size.0 + stop.lsn.bytes_since(begin).0));

    let folder = Folder { root: into, owner: fs::metadata(into).map_err(Error::file("read", into))?, progress };
    index
        .folders
        .iter()
        .map(String::as_str)
        .chain(["pg_wal", "pg_wal/archive_status"])
        .try_for_each(|path| folder.make(path))?;
    let segment = |lsn| format!("pg_wal/{}", chain.segment_file(lsn, stop.lsn));
    let mut sizes: BTreeMap<String, u64> =
        chain.by_segment(begin..stop.lsn).map(|part| (segment(part.start), chain.segment_size.0)).collect();
    for slice in &index.slices {
        let size = sizes.entry(slice.path.clone()).or_default();
        *size = (*size).max(slice.offset + slice.length);
    }
    each(&Vec::from_iter(sizes), |(path, size)| folder.create(path, *size))?;

    each(&Batch::group(pages_by_frame(&index)), |batch| {
        batch.read(archive, |pages, plain| pages.write(plain, &folder))
    })?;
    each(&wal, |span| {
        let bytes = span.piece.read(archive)?;
        chain.by_segment(span.from..span.to).try_for_each(|part| {
            let within = (part.start.0 - span.piece.from.0) as usize..(part.end.0 - span.piece.from.0) as usize;
            folder.write(&segment(part.start), part.start.0 % chain.segment_size.0, &bytes[within])
        })
    })?;
    let (history, forks) = (format!("pg_wal/{:08X}.history", stop.timeline.0), chain.history_file(stop.timeline));
    // The control file comes last, after a sync: without it Postgres does not start on a restore that was cut short.
    folder.put(&history, forks.as_bytes())?;
    folder.put("backup_label", backup.label.as_bytes())?;
    folder.put("recovery.signal", &[])?;
    folder.sync()?;
    folder.put("global/pg_control", &backup.control)?;
    folder.sync()
}

/// Where the pages of a frame go.
struct Pages<'a> {
    path: &'a str,
    /// Of the extent in its file.
    offset: u64,
    stored: u128,
    /// Those that no later layer replaces. So frames can be written in any order.
    live: u128,
}

fn pages_by_frame(index: &Index) -> BTreeMap<Frame, Pages<'_>> {
    let mut frames = BTreeMap::new();
    for slice in &index.slices {
        for (begin, layers) in (0..slice.length).step_by(EXTENT).zip(&slice.extents) {
            let mut lacking = all_pages((slice.length - begin) as usize);
            for layer in layers.iter().rev() {
                let live = layer.pages & lacking;
                lacking &= !live;
                if live != 0 {
                    frames.insert(
                        layer.frame,
                        Pages { path: &slice.path, offset: slice.offset + begin, stored: layer.pages, live },
                    );
                }
            }
        }
    }
    frames
}

impl Pages<'_> {
    fn write(&self, plain: &[u8], folder: &Folder<'_>) -> Result<()> {
        let mut left = self.live;
        while left != 0 {
            let first = left.trailing_zeros();
            let count = (left >> first).trailing_ones();
            let begin = (self.stored & !(u128::MAX << first)).count_ones() as usize * PAGE;
            let bytes = plain.get(begin..plain.len().min(begin + count as usize * PAGE));
            let bytes = bytes.ok_or_else(|| Error::damaged(self.path, "a frame lacks pages"))?;
            folder.write(self.path, self.offset + u64::from(first) * PAGE as u64, bytes)?;
            left &= u128::MAX.unbounded_shl(first + count);
        }
        Ok(())
    }
}

struct Folder<'a> {
    root: &'a Path,
    owner: fs::Metadata,
    progress: &'a Progress,
}

impl Folder<'_> {
    fn path(&self, name: &str) -> Result<PathBuf> {
        // Once stopped, the folder may belong to another attempt.
        self.progress.check()?;
        match Path::new(name).components().all(|part| matches!(part, Component::Normal(_))) {
            true => Ok(self.root.join(name)),
            false => Err(Error::damaged(name, "the path leads out of the data folder")),
        }
    }

    fn make(&self, name: &str) -> Result<()> {
        let path = self.path(name)?;
        if name == "pg_wal" && path.is_dir() {
            return Ok(());
        }
        let made = fs::DirBuilder::new().mode(0o700).create(&path);
        made.and_then(|()| lchown(&path, Some(self.owner.uid()), Some(self.owner.gid())))
            .map_err(Error::file("create", &path))
    }

    fn create(&self, name: &str, size: u64) -> Result<()> {
        let path = self.path(name)?;
        let made = File::options().write(true).create_new(true).mode(0o600).open(&path).and_then(|file| {
            fchown(&file, Some(self.owner.uid()), Some(self.owner.gid()))?;
            file.set_len(size)
        });
        made.map_err(Error::file("create", &path))
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<()> {
        let path = self.path(name)?;
        let file = File::options()
            .write(true)
            .custom_flags(OFlags::NOFOLLOW.bits() as i32)
            .open(&path)
            .map_err(Error::file("open", &path))?;
        file.write_all_at(bytes, offset).map_err(Error::file("write", &path))?;
        if bytes.len() >= EXTENT / 8 {
            // A hint that has the disk begin now, not at the sync.
            let _ = rustix::fs::fadvise(&file, offset, NonZeroU64::new(bytes.len() as u64), Advice::DontNeed);
        }
        self.progress.add(bytes.len() as u64)
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<()> {
        self.create(name, 0).and_then(|()| self.write(name, 0, bytes))
    }

    fn sync(&self) -> Result<()> {
        for path in [self.root.to_path_buf(), self.root.join("pg_wal")] {
            File::open(&path).and_then(|folder| Ok(rustix::fs::syncfs(folder)?)).map_err(Error::file("sync", &path))?;
        }
        Ok(())
    }
}
