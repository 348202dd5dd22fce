//! Makes a safety copy beside a data directory, before a rewind changes the directory in place.

use crate::atomic_files::{self, remove_directory};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::directory_copy::{
    CloneProgress, DirectoryCopy, Exclude, NoRoom, shares_blocks, with_progress,
};
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::{Instance, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::Bytes;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8};

/// The result of an attempt to copy the data directory before `pg_rewind` changes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SafetyCopy {
    /// The safety copy of the data directory was made. If `shared` is true, it consists of reflinks and its `bytes` take no extra space.
    Made { bytes: u64, shared: bool },
    /// No safety copy is needed: a copy of the same data exists, or the data already belongs to the new incarnation.
    AlreadyThere,
    /// No safety copy of the data directory was made, because it would have left the file system too full.
    NoRoom { needed: u64, free: u64 },
}

impl Instance {
    /// The directory that holds the member's previous data after a rewind or rebuild. It is beside the data directory, on the same volume.
    pub fn kept_data(&self) -> PathBuf {
        self.config().beside_data("previous")
    }

    /// Copies the complete data of an earlier incarnation to [`Self::kept_data`], unless that copy exists. Postgres must be down. An
    /// interrupted copy starts over. `pool_free` is the free space of the storage pool, which may be less than the file system reports.
    pub async fn make_safety_copy(
        &self,
        pool_free: Bytes,
        progress: CloneProgress<'_>,
    ) -> Result<SafetyCopy, InstanceError> {
        let config = self.config();
        let identity = self.present_data().await?;
        if identity.incarnation == config.incarnation {
            return Ok(SafetyCopy::AlreadyThere);
        }
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        let (from, to) = (config.data_dir.clone(), self.kept_data());
        // Keep the identity file of the safety copy outside its directory, so that the copy holds only the data directory's own files.
        let label = config.beside_data("previous-identity");
        if fs::exists(&to) && atomic_files::read_json(&label).ok().flatten().as_ref() == Some(&identity) {
            return Ok(SafetyCopy::AlreadyThere);
        }
        let unfinished = config.beside_data("previous-unfinished");
        let error = InstanceError::file("make a safety copy of", &from);
        let copying = move |stopped: &AtomicBool, percent: &AtomicU8| {
            for old in [&unfinished, &to] {
                remove_directory(old)?;
            }
            atomic_files::remove(&label)?;
            fs::create_dir(&unfinished)?;
            let shares = shares_blocks(&from.join("global/pg_control"), &unfinished)?;
            let mut copy = DirectoryCopy { stopped, percent, shares, ..DirectoryCopy::of(&from, Exclude::Nothing)? };
            // Also copy WAL that is on a separate file system, because a rewind changes the WAL too.
            let wal = config.linked_wal_directory(&from)?;
            if let Some(wal) = &wal {
                copy.bytes += DirectoryCopy::of(wal, Exclude::Nothing)?.bytes;
            }
            if let Some(NoRoom { needed, free }) = copy.no_room(&from, pool_free)? {
                remove_directory(&unfinished)?;
                return Ok(SafetyCopy::NoRoom { needed, free });
            }
            let made = copy.run(&from, &unfinished).and_then(|()| {
                let Some(wal) = &wal else { return Ok(()) };
                fs::remove_file(unfinished.join("pg_wal"))?;
                copy.run(wal, &unfinished.join("pg_wal"))
            });
            if let Err(error) = made {
                // Remove the partial copy, which would otherwise occupy space that may already be short.
                remove_directory(&unfinished)?;
                return Err(error);
            }
            fs::rename(&unfinished, &to)?;
            atomic_files::replace_json(&label, &identity, config.owner(), atomic_files::Survives::PowerLoss)?;
            atomic_files::sync_parent(&to)?;
            Ok(SafetyCopy::Made { bytes: copy.bytes, shared: copy.shares })
        };
        with_progress(copying, progress).await.map_err(error)
    }

    /// Removes the member's previous data and its WAL, if they exist.
    pub async fn discard_kept_data(&self) -> Result<(), InstanceError> {
        let config = self.config();
        let kept = self.kept_data();
        on_disk("remove", &kept.clone(), move || {
            for directory in [kept, config.beside_data("previous-unfinished")] {
                remove_directory(&directory)?;
            }
            config.remove_unused_wal()?;
            atomic_files::remove(&config.beside_data("previous-identity")).map(drop)
        })
        .await
    }
}
