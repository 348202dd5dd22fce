//! The paths in a node's data directory, and crash-safe writes to them. A file is written whole, synced, and then renamed into place. Only
//! the owner can read it.

use pgstead_types::MemberId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The layout of a node's data directory. Other users may enter the directory, because Postgres runs as another user. Private files are in
/// subdirectories with mode 0700.
#[derive(Clone, Debug)]
pub struct Layout {
    root: PathBuf,
}

impl Layout {
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_path_buf() }
    }
    /// Keys and certificates of the node.
    pub fn secrets(&self) -> PathBuf {
        self.root.join("secrets")
    }
    pub fn identity(&self) -> PathBuf {
        self.secrets().join("node.json")
    }
    /// An edge has this file instead of [`Self::identity`], so no command and no older build takes it for a full node.
    pub fn edge_identity(&self) -> PathBuf {
        self.secrets().join("edge.json")
    }
    /// A witness has this file instead of [`Self::identity`].
    pub fn witness_identity(&self) -> PathBuf {
        self.secrets().join("witness.json")
    }
    /// The newest directory that an edge has received.
    pub fn directory(&self) -> PathBuf {
        self.root.join("directory.json")
    }
    /// What `pgstead init` and `pgstead node join` compare with when they are repeated.
    pub fn saved_settings(&self) -> PathBuf {
        self.root.join("settings.json")
    }
    /// The node's copy of the key list, and its endorsements.
    pub fn key_list(&self) -> PathBuf {
        self.secrets().join("keys.json")
    }
    /// The deployment's initial state. `pgstead init` writes this file, and the daemon's first start moves it into the record.
    pub fn founding(&self) -> PathBuf {
        self.secrets().join("founding.json")
    }
    /// The addresses and credentials with which the operator's commands reach the deployment.
    pub fn admin_profile(&self) -> PathBuf {
        self.secrets().join("admin.json")
    }
    /// A member's server certificate and its key. Postgres reads a copy in the member's run directory.
    pub fn member_leaf(&self, member: MemberId) -> PathBuf {
        self.secrets().join(format!("member-{member}.json"))
    }
    /// The node's private WireGuard key.
    pub fn mesh_key(&self) -> PathBuf {
        self.secrets().join("mesh.key")
    }
    /// The mesh's peers and paths, for the next start. It exists while the node has a device.
    pub fn mesh_state(&self) -> PathBuf {
        self.secrets().join("mesh.json")
    }
    /// The directory of Raft's store, which holds the Raft log and the record.
    pub fn record(&self) -> PathBuf {
        self.root.join("record")
    }
    pub fn raft_store(&self) -> PathBuf {
        self.record().join("record.redb")
    }
    /// A worker's excerpt of the record.
    pub fn excerpt(&self) -> PathBuf {
        self.record().join("excerpt.jsonl")
    }
    /// A marker that Raft's store was created. It is outside the store's directory, so that the daemon can tell a lost store from a first
    /// start.
    pub fn record_made(&self) -> PathBuf {
        self.secrets().join("record-made")
    }
    /// The directory of the journal, which has the events of the last 90 days.
    pub fn journal(&self) -> PathBuf {
        self.root.join("journal")
    }
    /// The directory of the members' samples, and of former members' server logs.
    pub fn history(&self) -> PathBuf {
        self.root.join("history")
    }
    /// The directory of the members' JSON and CSV logs.
    pub fn server_logs(&self) -> PathBuf {
        self.root.join("server-logs")
    }
    /// The directory of the clusters' half-hour peaks.
    pub fn peaks(&self) -> PathBuf {
        self.root.join("peaks")
    }
    /// The directory of the members' notes, such as their promises. It has one file per member, and is outside every volume.
    pub fn members(&self) -> PathBuf {
        self.root.join("members")
    }
    /// The file with which `pgstead cluster adopt` announces a data directory for the cluster's new member. Its notes lie beside it.
    pub fn announced_directory(&self, cluster: &str) -> PathBuf {
        self.root.join("adoptions").join(cluster).with_extension("announced")
    }
    /// The parent of the members' run directories, which hold sockets, server logs and certificates. Postgres' user owns them.
    pub fn run(&self) -> PathBuf {
        self.root.join("run")
    }
    /// For each cluster with an `archive_command`, a directory with links to its member's data and socket.
    pub fn cluster_links(&self) -> PathBuf {
        self.root.join("clusters")
    }
    pub fn gateway(&self) -> PathBuf {
        self.root.join("gateway")
    }
    pub fn routes_socket(&self) -> PathBuf {
        self.gateway().join("routes.sock")
    }
    /// The directory for backups of a pool's metadata. The pool's driver creates it and sets its mode.
    pub fn pool_backups(&self, pool: &str) -> PathBuf {
        self.root.join("pool-backups").join(pool)
    }
    /// The copies of Postgres installations, by version.
    pub fn kept_postgres(&self) -> PathBuf {
        self.root.join("installations")
    }

    /// The files that microVMs boot from.
    pub fn vm(&self) -> PathBuf {
        self.root.join("vm")
    }

    /// The layers and root directories of images.
    pub fn images(&self) -> PathBuf {
        self.root.join("images")
    }

    /// The last addresses of the names that isolated members may connect to, and WireGuard's last ports.
    pub fn egress_file(&self) -> PathBuf {
        self.root.join("egress.json")
    }

    /// The processor of the host on which the daemon has first run.
    pub fn processor(&self) -> PathBuf {
        self.root.join("processor.json")
    }
    pub fn lock(&self) -> PathBuf {
        self.root.join("lock")
    }

    /// Creates the data directory and its subdirectories if they are missing.
    pub fn ensure(&self) -> io::Result<()> {
        ensure_dir(&self.root, 0o711)?;
        for (dir, mode) in [
            (self.secrets(), 0o700),
            (self.record(), 0o700),
            (self.members(), 0o700),
            (self.run(), 0o711),
            (self.gateway(), 0o700),
        ] {
            ensure_dir(&dir, mode)?;
        }
        Ok(())
    }
}

/// Creates a directory and its parents if they are missing, and gives the directory exactly this mode.
pub fn ensure_dir(dir: &Path, mode: u32) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    if fs::metadata(dir)?.permissions().mode() & 0o777 != mode {
        fs::set_permissions(dir, Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Replaces a file atomically, so that a crash leaves either the old or the new contents. It writes and syncs a temporary file with mode
/// 0600, renames it, and syncs the directory.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let dir = path.parent().ok_or_else(|| io::Error::other("a path without a folder"))?;
    let temporary = path.with_extension("new");
    let _ = fs::remove_file(&temporary);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(dir)?.sync_all()
}

/// Removes a file from the daemon's own directory, if it exists.
pub fn ensure_removed(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

pub fn write_json<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    write_durably(path, &serde_json::to_vec_pretty(value)?)
}

/// Reads a JSON file. Returns `None` if the file does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// An exclusive `flock`. The daemon holds one while it runs, which keeps a second daemon out of the same data directory.
#[derive(Debug)]
pub struct DirectoryLock {
    _file: File,
}

impl DirectoryLock {
    /// Takes the lock without waiting. Returns `Ok(None)` if another process holds it.
    pub fn take(path: &Path) -> io::Result<Option<Self>> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Self { _file: file })),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_written_for_their_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        write_durably(&path, b"secret").unwrap();
        write_durably(&path, b"newer").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"newer");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_directory_is_locked_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let held = DirectoryLock::take(&path).unwrap();
        assert!(held.is_some());
        assert!(DirectoryLock::take(&path).unwrap().is_none());
    }
}
