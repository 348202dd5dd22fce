//! Backs up an LVM pool's metadata for manual repairs (docs/operate/lvm-repair.md): the volume group's metadata, and the thin pool's
//! metadata, which records the blocks of each volume.

mod directory;

use super::Inner;
use super::spawn_work::blocking;
use crate::driver::{BackedUp, VolumeError};
use directory::BackupDirectory;
use pgstead_types::Bytes;
use pgstead_types::storage::PoolState;
use std::path::Path;
use std::time::Duration;

/// The time limit for `thin_dump`, which reads up to 16 GiB of metadata while Postgres uses the same disks.
const DUMP_DEADLINE: Duration = Duration::from_secs(1800);

impl Inner {
    pub async fn back_up(&self, to: &Path) -> Result<BackedUp, VolumeError> {
        let not_now = |why: String| VolumeError::NotBackedUp { pool: self.pool_path(), why };
        let all = self.lvm.volumes(&self.config.group).await?;
        // Do not back up a thin pool without volumes. LVM reactivates the pool when it creates the first thin volume, and that fails while
        // `thin_dump` reads the pool's metadata.
        if !all.iter().any(|lv| lv.is_in_pool(&self.config.pool)) {
            return Ok(BackedUp::NothingToKeep);
        }
        let backups = BackupDirectory::new(to);
        let pool = self.path(self.config.pool.clone());
        // Release a leftover metadata snapshot first: while it is held, the thin pool frees no deleted blocks.
        if self.lvm.holds_metadata(&pool).await? {
            if !backups.was_interrupted() {
                return Err(not_now(format!(
                    "another program holds the pool's metadata; when it has finished, run: dmsetup message {} 0 \
                     release_metadata_snap",
                    self.lvm.pool_device(&pool).await?
                )));
            }
            self.lvm.release_metadata(&pool).await?;
        }
        match self.pool_among(&all).await?.state() {
            PoolState::Fine | PoolState::NearlyFull { .. } => {}
            // Skip the metadata backup of a damaged or full thin pool. A backup of damaged metadata could displace good backups. A full
            // pool needs deleted blocks back at once, and it frees none while a backup holds a metadata snapshot.
            PoolState::Full { why } | PoolState::Brimming { why } | PoolState::Unwell { why } => {
                return Err(not_now(why));
            }
        }
        let begun = backups.clone();
        // Create the backup's temporary directory `.new` before taking the thin pool's metadata snapshot. After a crash, only that
        // directory shows that pgstead took the snapshot and may release it.
        let most = blocking(move || begun.begin()).await?.map_err(not_now)?;
        let written = self.write(&backups, most).await;
        // After a failed backup, keep its temporary directory `.new` if the thin pool's metadata snapshot is still held. The next attempt
        // then knows that the snapshot is pgstead's, and releases it.
        if written.is_err() && self.lvm.holds_metadata(&pool).await.is_ok_and(|is_held| !is_held) {
            let begun = backups.clone();
            blocking(move || begun.discard()).await?;
        }
        written?;
        blocking(move || backups.finish()).await
    }

    async fn write(&self, backups: &BackupDirectory, most: Bytes) -> Result<(), VolumeError> {
        self.lvm.back_up_group(&self.config.group, &backups.group()).await?;
        let pool = self.path(self.config.pool.clone());
        self.lvm.hold_metadata(&pool).await?;
        let dumped = self.lvm.dump_metadata(&pool, &backups.mappings(), most, DUMP_DEADLINE).await;
        let released = self.lvm.release_metadata(&pool).await;
        if dumped.is_err() && backups.mappings_size() >= most {
            let why = format!(
                "its metadata dump is larger than {most}, the most that it may use in {}",
                backups.dir().display()
            );
            return Err(VolumeError::NotBackedUp { pool: self.pool_path(), why });
        }
        dumped?;
        released?;
        let blocks = self.pool().await?.blocks;
        let backups = backups.clone();
        blocking(move || backups.write_block_count(blocks)).await
    }
}
