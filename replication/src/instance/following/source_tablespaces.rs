//! Brings the tablespaces of an import's source into the head's volume. Left alone, `pg_basebackup` writes each to its path on the source.

use crate::instance::copy::linked_tablespaces::LinkedTablespaces;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{InstanceConfig, InstanceError};
use crate::remote::{Remote, RemoteError};
use crate::tablespaces;
use pgstead_types::server_address::ServerAddress;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Like `pg_basebackup`, it reads the directory and not the catalog. The lock makes a `CREATE TABLESPACE` wait.
const LOCK_AND_LIST: &str = "BEGIN; LOCK pg_tablespace IN SHARE MODE; \
    SELECT name, pg_tablespace_location(name::oid) FROM pg_ls_dir('pg_tblspc') AS name WHERE name ~ '^[0-9]+$'";

pub(super) struct SourceTablespaces {
    lock: Mutex<Option<Remote>>,
    /// The source's location of each tablespace that is a link there.
    locations: BTreeMap<u32, String>,
}

impl SourceTablespaces {
    /// The list stays complete until [`Self::release`]. It needs a superuser.
    pub async fn lock(address: &ServerAddress) -> Result<Self, InstanceError> {
        let failed = |error: RemoteError| InstanceError::Source { why: error.to_string() };
        let source = Remote::connect_to_primary(address).await.map_err(failed)?;
        let mut locations = BTreeMap::new();
        for row in source.rows("list the tablespaces", LOCK_AND_LIST).await.map_err(failed)? {
            let [Some(name), Some(location)] = row.as_slice() else { continue };
            match name.parse::<u32>() {
                Ok(oid) if location.starts_with('/') => _ = locations.insert(oid, location.clone()),
                _ if *location == format!("pg_tblspc/{name}") => {}
                _ => {
                    let why =
                        format!("the source's link pg_tblspc/{name} leads to {location}; give it an absolute path");
                    return Err(InstanceError::Source { why });
                }
            }
        }
        Ok(Self { lock: Mutex::new(Some(source)), locations })
    }

    /// Call it when `pg_basebackup` reports progress. It has its own list by then.
    pub fn release(&self) {
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
    }

    /// Returns their places beside the data directory, and the options that send `pg_basebackup` there.
    pub async fn map(&self, config: &InstanceConfig) -> Result<(LinkedTablespaces, Vec<String>), InstanceError> {
        let linked = LinkedTablespaces::prepare(config, self.locations.keys().copied().collect()).await?;
        let escaped = |path: &str| path.replace('=', "\\=");
        let pairs = self.locations.values().zip(&linked.all);
        let options = pairs
            .map(|(from, to)| {
                format!("--tablespace-mapping={}={}", escaped(from), escaped(&to.location.to_string_lossy()))
            })
            .collect();
        Ok((linked, options))
    }
}

/// Folds the copied tablespaces. One that the source has created during the copy is only a link to the source's path.
pub(super) async fn fold_copied(config: &InstanceConfig, linked: LinkedTablespaces) -> Result<(), InstanceError> {
    linked.fold_into(vec![config.data_dir.clone()]).await?;
    let data_dir = config.data_dir.clone();
    match on_disk("list the tablespaces of", &config.data_dir, move || tablespaces::linked(&data_dir)).await?.pop() {
        None => Ok(()),
        Some(late) => Err(InstanceError::Source {
            why: format!(
                "the source has created a tablespace in {} during the copy, which begins again",
                late.location.display()
            ),
        }),
    }
}
