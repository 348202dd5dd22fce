//! Runs the volume drivers' contract tests against the simulated pool. The volumes' contents are in real directories here, as those tests
//! expect.

#[path = "../../../../volumes/tests/contract/mod.rs"]
mod contract;

use crate::promises;
use contract::Bench;
use pgstead_sim::pool::Pool;
use pgstead_types::{Bytes, SnapshotId, VolumeId, WallTime};
use pgstead_volumes::{
    BackedUp, Capability, Creation, Extension, Forking, Inventory, KeyStatus, NewSnapshot, NewVolume, Part, Removal,
    Removed, Snapshot, Snapshotted, Support, Usage, Volume, VolumeDriver, VolumeError, VolumeTags,
};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

#[derive(Debug)]
struct Simulated {
    pool: Mutex<Pool>,
    snapshots: PathBuf,
    _folder: tempfile::TempDir,
}

impl Simulated {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = folder.path().join("snapshots");
        Self { pool: Mutex::new(Pool::new(folder.path())), snapshots, _folder: folder }
    }
}

fn now() -> WallTime {
    WallTime::now()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    fs::set_permissions(to, Permissions::from_mode(0o700)).unwrap();
    for entry in fs::read_dir(from).into_iter().flatten().flatten() {
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

#[async_trait::async_trait]
impl VolumeDriver for Simulated {
    fn name(&self) -> &'static str {
        "simulated"
    }
    fn support(&self, what: Capability) -> Support {
        match what {
            Capability::WalPart => Support::Unsupported { why: "a simulated pool has one part a volume" },
            _ => Support::Offered,
        }
    }
    async fn create(&self, new: NewVolume) -> Result<Creation, VolumeError> {
        let created = self.pool.lock().unwrap().create(new, now());
        if let Creation::Made(volume) = &created {
            copy(Path::new("/nothing"), &volume.path);
        }
        Ok(created)
    }
    async fn open(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError> {
        Ok(self.pool.lock().unwrap().volume(id).cloned())
    }
    async fn list(&self) -> Result<Inventory, VolumeError> {
        Ok(self.pool.lock().unwrap().list())
    }
    async fn remove(&self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Result<Removed, VolumeError> {
        let mut pool = self.pool.lock().unwrap();
        let path = pool.volume(id).map(|volume| volume.path.clone());
        let removed = pool.remove(id, tags, how);
        if let (Removed::SetAside | Removed::Deleted, Some(path)) = (&removed, path) {
            fs::remove_dir_all(path).unwrap();
        }
        Ok(removed)
    }
    async fn extend(&self, id: VolumeId, _: Part, to: Bytes) -> Result<Extension, VolumeError> {
        Ok(self.pool.lock().unwrap().extend(id, to))
    }
    async fn snapshot(&self, new: NewSnapshot) -> Result<Snapshotted, VolumeError> {
        let mut pool = self.pool.lock().unwrap();
        let taken = pool.snapshot(new, now());
        if let Snapshotted::Made(snapshot) = &taken {
            copy(&pool.volume(snapshot.of).unwrap().path, &self.snapshots.join(snapshot.id.to_string()));
        }
        Ok(taken)
    }
    async fn finish_snapshot(&self, _: SnapshotId) -> Result<Snapshot, VolumeError> {
        unreachable!("it leaves nothing to be filled")
    }
    async fn fork(&self, new: NewVolume, from: SnapshotId) -> Result<Forking, VolumeError> {
        let forked = self.pool.lock().unwrap().fork(new, from, now());
        if let Forking::Made(volume) = &forked {
            copy(&self.snapshots.join(from.to_string()), &volume.path);
        }
        Ok(forked)
    }
    async fn finish_fork(&self, _: VolumeId) -> Result<Volume, VolumeError> {
        unreachable!("it leaves nothing to be filled")
    }
    async fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        Ok(self.pool.lock().unwrap().snapshots())
    }
    async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, VolumeError> {
        Ok(self.pool.lock().unwrap().remove_snapshot(id))
    }
    async fn extend_pool(&self) -> Result<Option<String>, VolumeError> {
        Ok(None)
    }
    async fn back_up(&self, _: &Path) -> Result<BackedUp, VolumeError> {
        Ok(BackedUp::NothingToKeep)
    }
    async fn maintain_keys(&self, _: &Path) -> Result<KeyStatus, VolumeError> {
        Ok(KeyStatus::default())
    }
    async fn usage(&self) -> Result<Usage, VolumeError> {
        Ok(self.pool.lock().unwrap().usage())
    }
}

#[async_trait::async_trait(?Send)]
impl Bench for Simulated {
    fn driver(&self) -> &dyn VolumeDriver {
        self
    }
    /// A restart changes nothing, because the simulated pool has no state outside its storage.
    async fn restart(&mut self) {}
    fn room(&self, volume: &Volume) -> u64 {
        self.pool.lock().unwrap().volume(volume.id).unwrap().size.unwrap().0
    }
}

macro_rules! tests {
    ($bench:expr; $($name:ident,)+) => {
        $(#[tokio::test]
        async fn $name() {
            contract::$name(&mut $bench).await;
        })+
    };
}

promises!(tests, Simulated::new());
