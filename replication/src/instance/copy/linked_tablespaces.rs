//! Gives folded tablespaces links for a while, for the programs that know no others: `pg_upgrade`, `pg_rewind` before Postgres 17, and
//! `pg_basebackup` of a foreign server. The links stay within the volume. The data must be marked as unfinished meanwhile.

use crate::atomic_files;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{InstanceConfig, InstanceError};
use crate::tablespaces::{self, Tablespace};
use std::path::PathBuf;

pub(crate) struct LinkedTablespaces {
    directory: PathBuf,
    pub all: Vec<Tablespace>,
}

impl LinkedTablespaces {
    /// Chooses a location for each of these tablespaces, and creates the directory above them.
    pub async fn prepare(config: &InstanceConfig, oids: Vec<u32>) -> Result<Self, InstanceError> {
        let directory = config.linked_tablespaces();
        if !oids.is_empty() {
            let (made, owner) = (directory.clone(), config.owner());
            on_disk("make", &directory, move || {
                atomic_files::remove_directory(&made)?;
                atomic_files::ensure_directory(&made, owner)
            })
            .await?;
        }
        let all = oids.into_iter().map(|oid| Tablespace { oid, location: directory.join(oid.to_string()) }).collect();
        Ok(Self { directory, all })
    }

    pub async fn unfold(config: &InstanceConfig) -> Result<Self, InstanceError> {
        let data_dir = config.data_dir.clone();
        let oids = on_disk("list the tablespaces of", &config.data_dir, move || tablespaces::folded(&data_dir)).await?;
        let linked = Self::prepare(config, oids).await?;
        let (data_dir, all) = (config.data_dir.clone(), linked.all.clone());
        on_disk("link the tablespaces of", &config.data_dir, move || tablespaces::unfold(&data_dir, &all)).await?;
        Ok(linked)
    }

    /// After `pg_upgrade`, the locations have files of two data directories.
    pub async fn fold_into(self, data_dirs: Vec<PathBuf>) -> Result<(), InstanceError> {
        if self.all.is_empty() {
            return Ok(());
        }
        on_disk("fold the tablespaces in", &self.directory.clone(), move || {
            data_dirs.iter().try_for_each(|data_dir| tablespaces::fold(data_dir, &self.all))?;
            atomic_files::remove_directory(&self.directory)
        })
        .await
    }
}
