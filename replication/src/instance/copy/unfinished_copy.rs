//! Keeps the files of an interrupted copy beside the data directory, so that the next attempt fetches only what is missing. The files are
//! never trusted: that attempt compares each page with its source.

use crate::atomic_files;
use crate::instance::data_directory::{COPY, mark_partial};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::wal::wal_directory::link_wal_directory;
use crate::instance::{Instance, InstanceError};
use crate::tablespaces::PG_TBLSPC;
use pgstead_nofollow as fs;
use pgstead_types::report::DataSeen;

impl Instance {
    /// Call it before [`Instance::discard_partial`]. It does nothing unless the data directory holds a part of a copy.
    pub async fn keep_unfinished_copy(&self) -> Result<(), InstanceError> {
        let config = self.config();
        let is_copy =
            atomic_files::read_json::<String>(&config.marker()).is_ok_and(|what| what.as_deref() == Some(COPY));
        if !is_copy || !["base", PG_TBLSPC].iter().any(|name| fs::exists(config.data_dir.join(name))) {
            return Ok(());
        }
        self.must_be_down().await?;
        kill_leftover_programs(&config).await?;
        on_disk("keep the unfinished copy in", &config.data_dir.clone(), move || {
            // The next attempt needs only the WAL from its own start on.
            match fs::read_link(config.pg_wal()) {
                Ok(_) => fs::remove_file(config.pg_wal())?,
                Err(_) => atomic_files::remove_directory(&config.pg_wal())?,
            }
            atomic_files::remove_directory(&config.unfinished_copy())?;
            fs::rename(&config.data_dir, config.unfinished_copy())
        })
        .await
    }

    pub fn has_unfinished_copy(&self) -> bool {
        fs::exists(self.config().unfinished_copy())
    }

    /// Makes the kept files the data directory again, marked as unfinished. [`Instance::complete_restore`] ends the copy.
    pub async fn resume_copy(&self) -> Result<(), InstanceError> {
        let config = self.config();
        if self.data_seen(None).await != DataSeen::Absent {
            return Err(InstanceError::DataExists { data_dir: config.data_dir.clone() });
        }
        self.must_be_down().await?;
        mark_partial(&config, COPY).await?;
        fs::rename(config.unfinished_copy(), &config.data_dir)
            .map_err(InstanceError::file("resume the copy in", &config.data_dir))?;
        link_wal_directory(&config).await
    }
}
