//! The data directory that a restore or a resumed copy writes. One of them at a time has it.

use crate::base_format::manifest::EXTENT;
use crate::error::{Error, Result};
use crate::work::Progress;
use pgstead_nofollow::{self as fs, File, TryLockError};
use rustix::fs::Advice;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Component, Path, PathBuf};

pub struct Folder<'a> {
    pub root: &'a Path,
    owner: fs::Metadata,
    progress: &'a Progress,
    /// Open from the beginning, so that a sync reports every write that has failed since.
    locked: File,
}

impl<'a> Folder<'a> {
    pub fn lock(root: &'a Path, progress: &'a Progress) -> Result<Self> {
        let locked = fs::open_dir(root).map_err(Error::file("open", root))?;
        // Some network file systems lock no folders.
        if matches!(locked.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(Error::InUse { folder: root.to_path_buf() });
        }
        Ok(Self { root, owner: locked.metadata().map_err(Error::file("read", root))?, progress, locked })
    }

    fn path(&self, name: &str) -> Result<PathBuf> {
        // Once stopped, the folder may belong to another attempt.
        self.progress.check()?;
        match Path::new(name).components().all(|part| matches!(part, Component::Normal(_))) {
            true => Ok(self.root.join(name)),
            false => Err(Error::damaged(name, "the path leads out of the data directory")),
        }
    }

    pub fn entries(&self, name: &str) -> Result<Vec<fs::DirEntry>> {
        let path = self.path(name)?;
        fs::read_dir(&path).and_then(Iterator::collect).map_err(Error::file("read", &path))
    }

    pub fn check_empty(&self) -> Result<()> {
        match self.entries("")?.iter().all(|entry| entry.file_name() == "pg_wal") {
            true => Ok(()),
            false => Err(Error::Refused(format!("{} is not empty; choose an empty directory", self.root.display()))),
        }
    }

    pub fn check_size(&self, name: &str, size: u64) -> Result<()> {
        let path = self.path(name)?;
        match fs::metadata(&path).is_ok_and(|found| found.len() == size) {
            true => Ok(()),
            false => Err(Error::Refused(format!(
                "{} has changed since the restore was interrupted; begin again in an empty directory",
                path.display()
            ))),
        }
    }

    pub fn make(&self, name: &str) -> Result<()> {
        let path = self.path(name)?;
        let found = fs::symlink_metadata(&path);
        if name == "pg_wal" && found.as_ref().is_ok_and(fs::Metadata::is_symlink) {
            return Ok(());
        }
        let made = if found.is_ok_and(|found| found.is_dir()) { Ok(()) } else { fs::create_dir(&path) };
        made.and_then(|()| fchown(fs::open_dir(&path)?, Some(self.owner.uid()), Some(self.owner.gid())))
            .map_err(Error::file("create", &path))
    }

    /// It takes the place of a file of that name.
    pub fn create(&self, name: &str, size: u64) -> Result<File> {
        let path = self.path(name)?;
        let create = || fs::create_new(&path);
        let made = match create() {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => fs::remove_file(&path).and_then(|()| create()),
            made => made,
        };
        let made = made.and_then(|file| {
            fchown(&file, Some(self.owner.uid()), Some(self.owner.gid()))?;
            file.set_len(size).map(|()| file)
        });
        made.map_err(Error::file("create", &path))
    }

    /// Creates the file if it is missing, and cuts off what it has beyond `size`.
    pub fn ensure_at_most(&self, name: &str, size: u64) -> Result<()> {
        let path = self.path(name)?;
        match fs::metadata(&path) {
            Ok(found) if found.len() <= size => Ok(()),
            Ok(_) => fs::open_to_write(&path).and_then(|file| file.set_len(size)).map_err(Error::file("write", &path)),
            Err(_) => self.create(name, 0).map(drop),
        }
    }

    pub fn read_at_most(&self, name: &str, offset: u64, length: u64) -> Result<Vec<u8>> {
        let (path, mut bytes) = (self.path(name)?, Vec::new());
        let read = fs::open(&path).and_then(|mut file| {
            file.seek(SeekFrom::Start(offset))?;
            file.take(length).read_to_end(&mut bytes)
        });
        read.map(|_| bytes).map_err(Error::file("read", &path))
    }

    /// Below `prefix`, leaves only `pg_wal` and the plain files and folders that `is_wanted` accepts. Its flag is set for a folder.
    pub fn retain(&self, prefix: &str, is_wanted: &dyn Fn(&str, bool) -> bool) -> Result<()> {
        for entry in self.entries(prefix)? {
            let (path, name) = (entry.path(), format!("{prefix}{}", entry.file_name().to_string_lossy()));
            let kind = entry.file_type().map_err(Error::file("read", &path))?;
            if name == "pg_wal" {
                continue;
            }
            match (kind.is_dir(), is_wanted(&name, kind.is_dir())) {
                (true, true) => self.retain(&format!("{name}/"), is_wanted)?,
                (true, false) => fs::remove_dir_all(&path).map_err(Error::file("remove", &path))?,
                (false, true) if kind.is_file() => {}
                (false, _) => fs::remove_file(&path).map_err(Error::file("remove", &path))?,
            }
        }
        Ok(())
    }

    pub fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<()> {
        let path = self.path(name)?;
        let file = fs::open_to_write(&path).map_err(Error::file("open", &path))?;
        file.write_all_at(bytes, offset).map_err(Error::file("write", &path))?;
        if bytes.len() >= EXTENT / 8 {
            // A hint that has the disk begin now, not at the sync.
            let _ = rustix::fs::fadvise(&file, offset, NonZeroU64::new(bytes.len() as u64), Advice::DontNeed);
        }
        self.progress.add(bytes.len() as u64)
    }

    pub fn write_durably(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<()> {
        let path = self.path(name)?;
        let file = fs::open_to_write(&path).map_err(Error::file("open", &path))?;
        file.write_all_at(bytes, offset).and_then(|()| file.sync_data()).map_err(Error::file("write", &path))
    }

    pub fn read(&self, name: &str, offset: u64, into: &mut [u8]) -> Result<()> {
        let path = self.path(name)?;
        pgstead_nofollow::open(&path)
            .and_then(|file| file.read_exact_at(into, offset))
            .map_err(Error::file("read", &path))
    }

    /// A small file, whole or not at all, and durably.
    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<()> {
        self.put_sized(name, bytes, 0)
    }

    /// Like [`Self::put`]. Zeros follow `bytes` up to `size`.
    pub fn put_sized(&self, name: &str, bytes: &[u8], size: u64) -> Result<()> {
        let draft = format!("{name}.new");
        let (file, path) = (self.create(&draft, size)?, self.path(name)?);
        file.write_all_at(bytes, 0)
            .and_then(|()| file.sync_all())
            .and_then(|()| fs::rename(self.root.join(draft), &path))
            .and_then(|()| sync_parent(&path))
            .map_err(Error::file("write", &path))
    }

    pub fn remove(&self, name: &str) -> Result<()> {
        let path = self.path(name)?;
        fs::remove_file(&path).and_then(|()| sync_parent(&path)).map_err(Error::file("remove", &path))
    }

    /// Takes all rights to a file away, if it exists. Its size can still be read.
    pub fn forbid(&self, name: &str) -> Result<()> {
        let path = self.path(name)?;
        match fs::open(&path).and_then(|file| file.set_permissions(fs::Permissions::from_mode(0o000))) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            done => done.map_err(Error::file("lock", &path)),
        }
    }

    pub fn clear_wal(&self) -> Result<()> {
        self.make("pg_wal")?;
        for path in self.entries("pg_wal")?.iter().map(fs::DirEntry::path).filter(|path| !fs::is_dir(path)) {
            fs::remove_file(&path).map_err(Error::file("remove", &path))?;
        }
        self.sync()
    }

    /// `pg_wal` is emptied and stays: it may be a link.
    pub fn clear_except(&self, kept: &str) -> Result<()> {
        for entry in self.entries("")?.iter().filter(|entry| entry.file_name() != kept && entry.file_name() != "pg_wal")
        {
            let (path, is_folder) = (entry.path(), entry.file_type().is_ok_and(|kind| kind.is_dir()));
            let removed = if is_folder { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.map_err(Error::file("remove", &path))?;
        }
        self.clear_wal()
    }

    pub fn sync(&self) -> Result<()> {
        let sync = |folder: &File| Ok(rustix::fs::syncfs(folder)?);
        sync(&self.locked)
            .and_then(|()| sync(&fs::open_dir(self.root.join("pg_wal"))?))
            .map_err(Error::file("sync", self.root))
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    fs::open_dir(path.parent().unwrap_or(path))?.sync_all()
}
