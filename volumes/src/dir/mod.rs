//! The volume driver for plain directories. It is for laptops, CI, and hosts whose file systems pgstead does not manage.
//!
//! ```text
//! <pool>/<volume id>/volume.json     the tags, written once, owned by the daemon
//! <pool>/<volume id>/data/           the volume's path, owned by Postgres' user, mode 0700
//! <pool>/.new-<volume id>/           being created; renamed to <volume id> when complete
//! <pool>/.trash-<volume id>-<n>/     removed by a rename, then deleted in batches
//! <pool>/snap-<snapshot id>/         a snapshot, with snapshot.json; created as .new-snap-, removed as .trash-snap-
//! ```
//! The renames are the commit points of creation and removal. A killed process never leaves a partial volume under a volume's name.

pub(crate) mod ballast;
mod config;
mod delete;
mod layout;
mod pool;
mod snapshots;

pub use config::{DirConfig, FREE_MIN_DEFAULT};
pub use pool::PoolError;

use crate::driver::{
    BackedUp, Capability, Creation, Extension, Inventory, KeyStatus, Removal, Removed, Support, Usage, VolumeDriver,
    VolumeError,
};
use crate::snapshot::{Forking, NewSnapshot, Snapshot, Snapshotted};
use crate::volume::{NewVolume, Part, Volume, VolumeTags};
use async_trait::async_trait;
use pgstead_types::{Bytes, SnapshotId, VolumeId};
use pool::{Pool, Taken};
use std::path::Path;
use std::sync::Arc;

/// Directory entries deleted per batch. A batch takes a few milliseconds, so a cancelled removal stops soon and other work is not delayed.
const DELETE_BATCH: usize = 500;

const NO_EXTEND: &str = "a directory has no size of its own; it grows with its file system";

/// The path that a volume has, or will have, in the pool at `pool`.
pub fn data_path(pool: &std::path::Path, id: VolumeId) -> std::path::PathBuf {
    pool.join(layout::volume_name(id)).join(layout::DATA)
}

/// The driver of one directory pool. It holds the pool's lock until it is dropped.
#[derive(Clone, Debug)]
pub struct DirDriver {
    pool: Arc<Pool>,
}

impl DirDriver {
    /// Checks and locks the pool's directory, and removes the remains of interrupted creations. Blocks briefly.
    pub fn open(config: DirConfig) -> Result<Self, PoolError> {
        Ok(Self { pool: Arc::new(Pool::open(config)?) })
    }

    /// Runs blocking file system calls on tokio's blocking threads.
    async fn on_pool<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Pool) -> Result<T, VolumeError> + Send + 'static,
    ) -> Result<T, VolumeError> {
        let pool = Arc::clone(&self.pool);
        tokio::task::spawn_blocking(move || work(&pool)).await.map_err(VolumeError::Stopped)?
    }

    /// Deletes, in batches, directories that were already renamed into the trash.
    async fn delete(&self, names: Vec<String>) -> Result<(), VolumeError> {
        for name in names {
            loop {
                let name = name.clone();
                match self.on_pool(move |pool| pool.delete_some(&name, DELETE_BATCH)).await? {
                    delete::Progress::Done => break,
                    delete::Progress::MoreLeft => {}
                }
            }
        }
        Ok(())
    }
}

#[async_trait]
impl VolumeDriver for DirDriver {
    fn name(&self) -> &'static str {
        "dir"
    }

    fn support(&self, what: Capability) -> Support {
        if what == Capability::CopyAtOnce && self.pool.shares_blocks() {
            return Support::Offered;
        }
        Support::Unsupported {
            why: match what {
                Capability::Extend => NO_EXTEND,
                Capability::Snapshot => "a snapshot of a directory is a copy of it",
                Capability::CopyAtOnce => "its file system does not share blocks between files",
                Capability::SizeLimit => "a directory can fill the whole file system that it is on",
                Capability::WalPart => {
                    "a directory has no file system of its own, so its WAL cannot be kept on a separate one"
                }
            },
        }
    }

    async fn create(&self, new: NewVolume) -> Result<Creation, VolumeError> {
        self.on_pool(move |pool| pool.create(&new)).await
    }

    async fn open(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError> {
        self.on_pool(move |pool| pool.find(id)).await
    }

    async fn list(&self) -> Result<Inventory, VolumeError> {
        self.on_pool(Pool::list).await
    }

    async fn remove(&self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Result<Removed, VolumeError> {
        let tags = *tags;
        let trash = match self.on_pool(move |pool| pool.set_aside(id, &tags)).await? {
            Taken::Refused(refusal) => return Ok(Removed::Refused(refusal)),
            Taken::Trash(trash) => trash,
        };
        if trash.is_empty() {
            return Ok(Removed::NotThere);
        }
        if how == Removal::Soft {
            return Ok(Removed::SetAside);
        }
        for snapshot in self.on_pool(Pool::snapshots).await?.into_iter().filter(|snapshot| snapshot.of == id) {
            self.remove_snapshot(snapshot.id).await?;
        }
        self.delete(trash).await?;
        Ok(Removed::Deleted)
    }

    async fn extend(&self, _: VolumeId, _: Part, _: Bytes) -> Result<Extension, VolumeError> {
        Ok(Extension::Unsupported { why: NO_EXTEND })
    }

    async fn snapshot(&self, new: NewSnapshot) -> Result<Snapshotted, VolumeError> {
        self.on_pool(move |pool| pool.snapshot(&new)).await
    }

    async fn finish_snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        self.on_pool(move |pool| pool.finish_snapshot(id)).await
    }

    async fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        self.on_pool(Pool::snapshots).await
    }

    async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, VolumeError> {
        let (there, left) = self.on_pool(move |pool| pool.set_snapshot_aside(id)).await?;
        self.delete(left).await?;
        Ok(there)
    }

    async fn fork(&self, new: NewVolume, from: SnapshotId) -> Result<Forking, VolumeError> {
        self.on_pool(move |pool| pool.fork(&new, from)).await
    }

    async fn finish_fork(&self, id: VolumeId) -> Result<Volume, VolumeError> {
        self.on_pool(move |pool| pool.finish_fork(id)).await
    }

    async fn extend_pool(&self) -> Result<Option<String>, VolumeError> {
        Ok(None)
    }

    async fn back_up(&self, _: &Path) -> Result<BackedUp, VolumeError> {
        Ok(BackedUp::NothingToKeep)
    }

    async fn maintain_keys(&self, _headers: &Path) -> Result<KeyStatus, VolumeError> {
        Ok(KeyStatus::default())
    }

    async fn usage(&self) -> Result<Usage, VolumeError> {
        self.on_pool(Pool::usage).await
    }
}
