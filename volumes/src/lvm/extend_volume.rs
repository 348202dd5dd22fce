//! Extends a volume while it is in use: first the logical volume, then its file system. A file system that is smaller than its device shows
//! that an extension was interrupted, and the driver then finishes the extension.

use super::data_and_wal_parts::VolumePart;
use super::spawn_work::blocking;
use super::{Inner, filesystem};
use crate::driver::{Extension, VolumeError};
use crate::volume::{Part, Refusal};
use pgstead_types::storage::PoolState;
use pgstead_types::{Bytes, VolumeId};
use std::path::Path;

impl Inner {
    /// Extends a part of a volume. It runs only `lvs` and `lvextend`, because each LVM command delays a Postgres that is short of space.
    pub async fn extend(&self, id: VolumeId, part: Part, to: Bytes) -> Result<Extension, VolumeError> {
        let volume_lock = self.volume_lock(id);
        let _guard = volume_lock.lock().await;
        let all = self.lvm.volumes(&self.config.group).await?;
        let Some(found) = self.find(&all, id)? else { return Ok(Extension::NotThere) };
        let Some(piece) = found.part(part) else { return Ok(Extension::NotThere) };
        if part == Part::Wal {
            // The WAL volume's mount point is inside the data volume, so the data volume must be mounted first.
            self.ensure_mounted(&found.data).await?;
        }
        let device = self.ensure_mounted(piece).await?;
        let lv_size = piece.layout.with_overhead(to);
        if piece.lv.size >= lv_size {
            // An interrupted extension may have extended the logical volume but not its file system.
            self.fill_device(piece, &device).await?;
            return Ok(Extension::Holds(piece.size()));
        }
        let pool = self.pool_among(&all).await?;
        if let PoolState::Unwell { why } | PoolState::Full { why } | PoolState::Brimming { why } = pool.state() {
            return Ok(Extension::Refused(Refusal::PoolUnwell { pool: self.pool_path(), why }));
        }
        if to > pool.size {
            return Ok(Extension::Refused(Refusal::LargerThanPool {
                pool: self.pool_path(),
                size: pool.size,
                asked: to,
            }));
        }
        self.lvm.extend(&piece.lv.path(), lv_size).await?;
        self.fill_device(piece, &device).await?;
        let grown = blocking(move || filesystem::device_size(&device)).await?;
        tracing::info!(volume = %piece.of, from = %piece.size(), to = %grown, "a volume has grown");
        Ok(Extension::Holds(grown))
    }

    /// Grows the dm-crypt mapping, if any, and the mounted file system to fill the logical volume.
    async fn fill_device(&self, piece: &VolumePart, device: &Path) -> Result<(), VolumeError> {
        self.fill_volume(piece, device).await?;
        let (kind, checked_device) = (piece.layout.file_system, device.to_path_buf());
        if blocking(move || filesystem::fills(kind, &checked_device)).await? {
            return Ok(());
        }
        filesystem::grow(kind, device, &self.mount_point(piece.of)).await
    }

    /// Finishes an extension that was interrupted after `lvextend` and before the file system was grown.
    pub async fn ensure_grown(&self, piece: &VolumePart, device: &Path) {
        // If the file system cannot be grown, only log the error, because the volume is still usable at its old size.
        if let Err(error) = self.fill_device(piece, device).await {
            tracing::warn!(volume = %piece.of, %error, "a file system cannot be grown to fill its volume; will try again when the volume is next opened");
        }
    }
}
