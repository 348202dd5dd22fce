//! Moves a server's data directory from its place towards a member's volume, and back. Each move is one rename, and no link is followed.
//!
//! A file takes the directory's place in the same instant. Patroni would clone into a missing directory, and does nothing with a file.

use super::linked_wal;
use pgstead_nofollow as fs;
use pgstead_replication::proc;
use pgstead_types::{Lsn, Position, Timeline};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The name of the data directory, or of its stand-in, in the folder beside its place.
const HELD: &str = "data";
/// The folder in there with the server's configuration files.
const FILES: &str = "files";
/// The folder in there with the copy of a linked `pg_wal`.
const WAL: &str = "wal";
/// The only files at the top of a data directory that belong to the data.
const DATA_FILES: [&str; 3] = ["PG_VERSION", "backup_label", "tablespace_map"];

/// The facts of `global/pg_control`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Control {
    pub system_identifier: u64,
    /// It was shut down cleanly, as a primary or as a standby.
    pub is_shut_down: bool,
    pub was_primary: bool,
    /// A primary writes its shutdown checkpoint now.
    pub is_in_last_checkpoint: bool,
    /// The start of the last checkpoint.
    pub checkpoint: Position,
    /// No page is newer than this.
    pub replayed: Position,
}

impl Control {
    /// The layout is that of `pg_control.h`.
    pub fn read(data: &Path) -> io::Result<Self> {
        let bytes = fs::read(data.join("global/pg_control"))?;
        let bytes = bytes.get(..148).ok_or_else(|| io::Error::other("its control file is too short"))?;
        let long = |at: usize| u64::from_ne_bytes(std::array::from_fn(|index| bytes[at + index]));
        let short = |at: usize| u32::from_ne_bytes(std::array::from_fn(|index| bytes[at + index]));
        let checkpoint = Position { timeline: Timeline(short(48)), lsn: Lsn(long(32)) };
        let recovered = Position { timeline: Timeline(short(144)), lsn: Lsn(long(136)) };
        Ok(Self {
            system_identifier: long(0),
            is_shut_down: matches!(short(16), 1 | 2),
            was_primary: short(16) == 1,
            is_in_last_checkpoint: short(16) == 3,
            checkpoint,
            replayed: recovered.max(Position { lsn: Lsn(checkpoint.lsn.0.saturating_add(1)), ..checkpoint }),
        })
    }
}

pub fn runs(data: &Path) -> io::Result<bool> {
    Ok(!proc::postgres_in(data)?.is_empty())
}

/// Whether a rename between two directories is possible. The kernel compares their mounts before it looks for the name.
pub fn is_same_mount(one: &Path, other: &Path) -> bool {
    let name = format!(".pgstead-{}", uuid::Uuid::now_v7());
    fs::rename(one.join(&name), other.join(&name)).is_err_and(|error| error.kind() != ErrorKind::CrossesDevices)
}

/// The links by which parts of the data lie elsewhere, apart from tablespaces and the WAL.
pub fn links_to_data(data: &Path) -> io::Result<Vec<PathBuf>> {
    let is_of_postgres = |name: &str| {
        matches!(name, "base" | "global")
            || (name.starts_with("pg_") && !name.contains('.') && !matches!(name, "pg_log" | "pg_wal"))
    };
    let mut links = Vec::new();
    for (directory, is_all_data) in [(data.to_path_buf(), false), (data.join("base"), true)] {
        if links.contains(&directory) {
            continue;
        }
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if entry.file_type()?.is_symlink() && (is_all_data || is_of_postgres(&entry.file_name().to_string_lossy()))
            {
                links.push(entry.path());
            }
        }
    }
    Ok(links)
}

/// The place of a server's data directory.
pub struct Place {
    pub path: PathBuf,
    /// A folder that only its creator can enter. It holds the directory on its way, and keeps the configuration files.
    beside: PathBuf,
}

impl Place {
    pub fn new(path: PathBuf) -> Self {
        let mut beside = path.clone().into_os_string();
        beside.push(".pgstead");
        Self { path, beside: beside.into() }
    }

    pub fn parent(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    pub fn has_data(&self) -> bool {
        is_directory(&self.path)
    }

    /// The data directory, while it is between its place and a volume.
    pub fn held(&self) -> Option<PathBuf> {
        Some(self.beside.join(HELD)).filter(|held| is_directory(held))
    }

    /// Swaps the directory for a file with `text`. From then on no program can start Postgres there.
    pub fn fence(&self, text: &str) -> io::Result<()> {
        if self.held().is_some() {
            return Err(io::Error::other(format!("{} holds another data directory", self.beside.display())));
        }
        self.ensure_beside()?;
        let stand_in = self.beside.join(HELD);
        allow(ErrorKind::NotFound, fs::remove_file(&stand_in))?;
        fs::write(&stand_in, text)?;
        let written = fs::open(&stand_in)?;
        written.set_permissions(fs::Permissions::from_mode(0o444))?;
        written.sync_all()?;
        sync([self.beside.as_path(), self.parent()])?;
        self.swap()
    }

    fn ensure_beside(&self) -> io::Result<()> {
        for folder in [self.beside.clone(), self.beside.join(FILES)] {
            allow(ErrorKind::AlreadyExists, fs::create_dir(&folder))?;
            fs::open_dir(&folder)?.set_permissions(fs::Permissions::from_mode(0o700))?;
        }
        Ok(())
    }

    /// The directory that `pg_wal` links to. It is an error if that cannot be copied.
    pub fn linked_wal(&self) -> io::Result<Option<PathBuf>> {
        linked_wal::examine(&self.path, &self.beside.join(WAL))
    }

    /// Copies a linked `pg_wal` beside the directory, while its server may run.
    pub fn prepare_wal(&self, linked: &Path) -> io::Result<()> {
        self.ensure_beside()?;
        // The copy may have filled the server's disk.
        linked_wal::copy(linked, &self.beside.join(WAL), owner_of(&self.path)?)
            .inspect_err(|_| drop(self.clear_beside()))
    }

    /// Completes that copy, and puts it in place of the held directory's link.
    pub fn take_wal_in(&self, linked: &Path) -> io::Result<()> {
        let (held, copy) = (self.beside.join(HELD), self.beside.join(WAL));
        if !is_directory(&held.join("pg_wal")) {
            linked_wal::copy(linked, &copy, owner_of(&held)?)?;
            fs::exchange(&copy, held.join("pg_wal"))?;
        }
        sync([held.as_path(), self.beside.as_path()])?;
        allow(ErrorKind::NotFound, fs::remove_file(copy))
    }

    /// Removes what an adoption has left beside a directory that is in its place, but no configuration files and no data.
    pub fn clear_beside(&self) -> io::Result<()> {
        let has_files = fs::read_dir(self.beside.join(FILES)).is_ok_and(|mut files| files.next().is_some());
        let left = if has_files || self.held().is_some() { self.beside.join(WAL) } else { self.beside.clone() };
        allow(ErrorKind::NotFound, fs::remove_dir_all(left))
    }

    fn swap(&self) -> io::Result<()> {
        fs::exchange(&self.path, self.beside.join(HELD))?;
        sync([self.beside.as_path(), self.parent()])
    }

    /// Moves the held directory to `target`. Its configuration and keys stay here, and only the `kept` replication slots go with it.
    pub fn hand_over(&self, target: &Path, kept: &BTreeSet<String>) -> io::Result<()> {
        let (held, files) = (self.beside.join(HELD), self.beside.join(FILES));
        for entry in fs::read_dir(&held)?.collect::<io::Result<Vec<_>>>()? {
            let name = entry.file_name();
            if !entry.file_type()?.is_dir() && !DATA_FILES.iter().any(|kept| name == *kept) {
                fs::rename(entry.path(), files.join(name))?;
            }
        }
        drop_slots(&held, kept)?;
        sync([held.as_path(), files.as_path()])?;
        fs::rename(&held, target)?;
        sync([target.parent().unwrap_or(target), self.beside.as_path()])
    }

    /// Takes the directory out of a volume. Returns false if `from` does not exist.
    pub fn take_back(&self, from: &Path) -> io::Result<bool> {
        allow(ErrorKind::AlreadyExists, fs::create_dir(&self.beside))?;
        match fs::rename(from, self.beside.join(HELD)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            moved => moved?,
        }
        sync([self.beside.as_path(), from.parent().unwrap_or(from)]).map(|()| true)
    }

    /// Gives the held directory its own files again, and lets it start only as a standby.
    pub fn restore_files(&self) -> io::Result<()> {
        let (held, files) = (self.beside.join(HELD), self.beside.join(FILES));
        if is_directory(&files) {
            for entry in fs::read_dir(&files)?.collect::<io::Result<Vec<_>>>()? {
                fs::rename(entry.path(), held.join(entry.file_name()))?;
            }
        }
        let signal = held.join("standby.signal");
        allow(ErrorKind::NotFound, fs::remove_file(&signal))?;
        fs::write(&signal, "")?;
        fs::set_owner_and_mode(&signal, &fs::metadata(held.join("PG_VERSION"))?)?;
        sync([held.as_path()])
    }

    /// Puts the held directory into its place again.
    pub fn put_back(&self) -> io::Result<()> {
        match fs::symlink_metadata(&self.path) {
            Ok(found) if found.is_file() => self.swap()?,
            Ok(_) => return Err(io::Error::other("something else has taken its place; move that away")),
            Err(error) if error.kind() == ErrorKind::NotFound => fs::rename(self.beside.join(HELD), &self.path)?,
            Err(error) => return Err(error),
        }
        fs::remove_dir_all(&self.beside)?;
        sync([self.parent()])
    }
}

/// No consumer would come for the other slots, so they would keep all WAL.
pub fn drop_slots(data: &Path, kept: &BTreeSet<String>) -> io::Result<()> {
    let slots = data.join("pg_replslot");
    fs::read_dir(&slots)?
        .collect::<io::Result<Vec<_>>>()?
        .iter()
        .filter(|slot| !kept.contains(&*slot.file_name().to_string_lossy()))
        .try_for_each(|slot| fs::remove_dir_all(slot.path()))?;
    sync([slots.as_path()])
}

pub fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

pub fn owner_of(data: &Path) -> io::Result<u32> {
    Ok(fs::symlink_metadata(data)?.uid())
}

fn allow(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}

fn sync<const N: usize>(directories: [&Path; N]) -> io::Result<()> {
    directories.iter().try_for_each(|directory| fs::open_dir(directory)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_goes_to_a_volume_and_back_and_its_place_is_never_empty() {
        let folder = tempfile::tempdir().unwrap();
        let (place, volume) = (Place::new(folder.path().join("main")), folder.path().join("adopted"));
        for directory in ["base", "pg_replslot/old", "pg_replslot/cdc"] {
            std::fs::create_dir_all(place.path.join(directory)).unwrap();
        }
        for file in ["PG_VERSION", "postgresql.auto.conf"] {
            std::fs::write(place.path.join(file), "own").unwrap();
        }
        for link in ["server.key", "pg_log", "pg_wal", "pg_xact"] {
            std::os::unix::fs::symlink("elsewhere", place.path.join(link)).unwrap();
        }
        assert_eq!(links_to_data(&place.path).unwrap(), [place.path.join("pg_xact")]);
        assert!(is_same_mount(&place.path, folder.path()) && !is_same_mount(&place.path, Path::new("/dev")));

        place.fence("adopted").unwrap();
        assert!(place.path.is_file() && place.fence("again").is_err());
        place.hand_over(&volume, &["cdc".to_string()].into()).unwrap();
        assert!(volume.join("pg_replslot/cdc").exists());
        assert_eq!(std::fs::read_dir(&volume).unwrap().count(), 3, "only the data");
        assert!(place.path.is_file() && place.held().is_none() && !volume.join("pg_replslot/old").exists());

        std::fs::write(volume.join("postgresql.auto.conf"), "").unwrap();
        assert!(place.take_back(&volume).unwrap() && !place.take_back(&volume).unwrap());
        (0..2).for_each(|_| place.restore_files().unwrap());
        place.put_back().unwrap();
        assert_eq!(std::fs::read_to_string(place.path.join("postgresql.auto.conf")).unwrap(), "own");
        assert!(place.path.join("standby.signal").exists() && place.path.join("server.key").is_symlink());
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
