//! The gateway's directory. It has a lock, so that only one process accepts connections, and a slot for each running process.
//! It also has the last routes, so that the gateway serves after a restart without the daemon.

use crate::processes::Slot;
use pgstead_types::routes::changes::RouteSet;
use rustix::fs::FlockOperation;
use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use tokio::net::UnixListener;

#[derive(Debug, thiserror::Error)]
pub enum StateDirError {
    #[error("cannot create the gateway's directory {path:?}")]
    Make { path: PathBuf, source: std::io::Error },
    #[error("cannot open {path:?}")]
    Open { path: PathBuf, source: std::io::Error },
    #[error("another gateway runs on {path:?}; stop it first, or give this one a state directory of its own")]
    Locked { path: PathBuf },
    #[error("too many gateway processes run on {path:?}; end the oldest one")]
    NoSlot { path: PathBuf },
    #[error("cannot write {path:?}")]
    Write { path: PathBuf, source: std::io::Error },
}

/// Its locks end with the process, however it ends.
pub struct StateDir {
    path: PathBuf,
    routes: PathBuf,
    /// Held by the process that accepts connections. A handover passes the descriptor on, so the lock is never free in between.
    lock: Mutex<Option<OwnedFd>>,
    slot: Slot,
    _slot_lock: File,
}

impl StateDir {
    /// Takes a slot and the lock.
    pub fn open(path: &Path) -> Result<Self, StateDirError> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .map_err(|source| StateDirError::Make { path: path.to_path_buf(), source })?;
        let lock = try_lock(path.join("gateway.lock"))?.ok_or(StateDirError::Locked { path: path.to_path_buf() })?;
        let state_dir = Self::open_beside(path)?;
        state_dir.adopt_lock(lock.into());
        Ok(state_dir)
    }

    /// Takes only a slot, beside the process that has the lock.
    pub fn open_beside(path: &Path) -> Result<Self, StateDirError> {
        for slot in Slot::all() {
            if let Some(slot_lock) = try_lock(slot.lock_file(path))? {
                let (path, routes) = (path.to_path_buf(), path.join("routes.json"));
                return Ok(Self { path, routes, lock: Mutex::new(None), slot, _slot_lock: slot_lock });
            }
        }
        Err(StateDirError::NoSlot { path: path.to_path_buf() })
    }

    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// Opens the slot's socket. An existing file is stale, because this process has the slot's lock.
    pub fn listen(&self) -> Result<UnixListener, StateDirError> {
        let path = self.slot.socket(&self.path);
        let _ = std::fs::remove_file(&path);
        UnixListener::bind(&path)
            .and_then(|socket| std::fs::set_permissions(&path, Permissions::from_mode(0o600)).map(|()| socket))
            .map_err(|source| StateDirError::Open { path, source })
    }

    fn lock(&self) -> MutexGuard<'_, Option<OwnedFd>> {
        self.lock.lock().expect("no code panics while it holds this lock")
    }

    /// Whether this process has the directory's lock.
    pub fn is_locked(&self) -> bool {
        self.lock().is_some()
    }

    pub fn copy_lock(&self) -> std::io::Result<OwnedFd> {
        self.lock().as_ref().ok_or_else(|| std::io::Error::other("this process accepts no connections"))?.try_clone()
    }

    pub fn adopt_lock(&self, lock: OwnedFd) {
        *self.lock() = Some(lock);
    }

    /// Closes this process's descriptor. An explicit unlock would also end the lock of its copies.
    pub fn release_lock(&self) {
        *self.lock() = None;
    }

    /// Loads the last saved routes. An unreadable file counts as none, because the daemon sends the routes again.
    pub fn load(&self) -> Option<RouteSet> {
        let bytes = match std::fs::read(&self.routes) {
            Ok(bytes) => bytes,
            Err(why) if why.kind() == std::io::ErrorKind::NotFound => return None,
            Err(why) => {
                tracing::warn!(path = ?self.routes, %why, "the saved routes cannot be read; waiting for the daemon");
                return None;
            }
        };
        let mut routes = None;
        for line in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            match RouteSet::read_line(line, routes.as_ref()) {
                Ok(next) => routes = Some(next),
                // A crash may have cut the last change short. The lines before it are routes that were in force.
                Err(why) => {
                    tracing::warn!(path = ?self.routes, %why, "a line of the saved routes is not valid; the daemon sends them again");
                    break;
                }
            }
        }
        routes
    }

    /// Replaces the saved routes; after a crash there are the old ones or the new ones. `json` holds keys.
    /// Only the process with the lock saves. It gets the file back, for [`Self::append`].
    pub fn save(&self, json: &[u8]) -> Result<Option<File>, StateDirError> {
        if !self.is_locked() {
            return Ok(None);
        }
        let failed = |source| StateDirError::Write { path: self.routes.clone(), source };
        let next = self.routes.with_extension(format!("json.{}", self.slot));
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&next).map_err(failed)?;
        file.write_all(json).map_err(failed)?;
        file.sync_all().map_err(failed)?;
        // After a handover during the write, the new process may have saved newer routes.
        let done = if self.is_locked() { std::fs::rename(&next, &self.routes) } else { std::fs::remove_file(&next) };
        done.map(|()| Some(file)).map_err(failed)
    }

    /// Adds a change to a file from [`Self::save`]. The next process saves into a new file, so two processes never write to one.
    pub fn append(&self, file: &mut File, line: &[u8]) -> Result<(), StateDirError> {
        let written = file.write_all(line).and_then(|()| file.sync_data());
        written.map_err(|source| StateDirError::Write { path: self.routes.clone(), source })
    }
}

/// `None` if another process holds the lock.
fn try_lock(path: PathBuf) -> Result<Option<File>, StateDirError> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
    let file = file.map_err(|source| StateDirError::Open { path, source })?;
    Ok(rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok().then_some(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_survive_and_are_for_the_owner_alone() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::open(&dir.path().join("gateway")).unwrap();
        assert_eq!(state.load(), None);
        let routes = RouteSet { version: 1, revision: 7, ..RouteSet::default() };
        state.save(&serde_json::to_vec(&routes).unwrap()).unwrap();
        assert_eq!(state.load(), Some(routes));
        let mode = std::fs::metadata(&state.routes).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        std::fs::write(&state.routes, "{").unwrap();
        assert_eq!(state.load(), None);
    }

    #[test]
    fn only_one_gateway_runs_on_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = StateDir::open(dir.path()).unwrap();
        assert!(matches!(StateDir::open(dir.path()), Err(StateDirError::Locked { .. })));
        drop(first);
        assert!(StateDir::open(dir.path()).is_ok());
    }

    #[test]
    fn the_lock_and_the_right_to_save_go_to_the_next_process() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (StateDir::open(dir.path()).unwrap(), StateDir::open_beside(dir.path()).unwrap());
        assert_ne!(old.slot(), new.slot());
        new.adopt_lock(old.copy_lock().unwrap());
        old.release_lock();
        assert!(matches!(StateDir::open(dir.path()), Err(StateDirError::Locked { .. })));
        new.save(b"new").unwrap();
        old.save(b"old").unwrap();
        assert_eq!(std::fs::read(&new.routes).unwrap(), b"new");
        assert!(old.copy_lock().is_err(), "a process hands over once");
        let others: Vec<StateDir> = std::iter::from_fn(|| StateDir::open_beside(dir.path()).ok()).collect();
        assert_eq!(others.len() + 2, Slot::all().count());
    }
}
