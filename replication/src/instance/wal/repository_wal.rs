//! Supports WAL archiving to backup repositories: the slots that retain WAL until it is sent, the flush position, and restore points.

use super::timelines;
use super::timelines::timeline_of_file;
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::backups::SLOT_PREFIX;
use pgstead_types::{Bytes, Lsn, RepositoryId, Timeline};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Serialize, Deserialize)]
pub struct WalOnDisk {
    pub directory: PathBuf,
    pub segment_size: Bytes,
    /// The start LSN of the oldest WAL segment that the member has on disk.
    pub oldest: Lsn,
}

fn slot_name(repository: RepositoryId) -> String {
    format!("{SLOT_PREFIX}{}", repository.simple())
}

impl Instance {
    pub async fn wal_on_disk(&self) -> Result<WalOnDisk, InstanceError> {
        let (control, directory) = (self.control_data().await?, self.config().pg_wal());
        on_disk("read", &directory.clone(), move || {
            let oldest =
                timelines::oldest_segment(&directory, control.segment_bytes)?.ok_or(std::io::ErrorKind::NotFound)?;
            Ok(WalOnDisk { directory, segment_size: Bytes(control.segment_bytes), oldest })
        })
        .await
    }

    /// The location of a tablespace outside the data directory, if one exists. It reads `pg_tblspc`, not the catalog.
    pub async fn tablespace(&self) -> Result<Option<PathBuf>, InstanceError> {
        let links = self.config().data_dir.join("pg_tblspc");
        on_disk("read", &links.clone(), move || {
            Ok(fs::read_dir(links)?.flatten().filter_map(|link| fs::read_link(link.path()).ok()).min())
        })
        .await
    }

    /// The WAL flush position. Fails unless this Postgres is a primary on `timeline`.
    pub async fn flushed_as_primary(&self, timeline: Timeline) -> Result<Lsn, InstanceError> {
        let text = "SELECT pg_walfile_name(pg_current_wal_insert_lsn()) || ' ' || pg_current_wal_flush_lsn() WHERE NOT pg_is_in_recovery()";
        let answer =
            self.query_briefly("ask how far the WAL is flushed", text).await?.pop().flatten().unwrap_or_default();
        let answer = answer.split_once(' ').filter(|(file, _)| timeline_of_file(file) == Some(timeline));
        answer.and_then(|(_, flushed)| flushed.parse().ok()).ok_or(InstanceError::NotAPrimary)
    }

    /// Creates the repository's slot, or recreates it if it has lost its WAL. Then advances it to `sent`, which releases the WAL before
    /// that.
    pub async fn ensure_repository_slot(&self, repository: RepositoryId, sent: Lsn) -> Result<(), InstanceError> {
        let name = slot_name(repository);
        let slot = format!("FROM pg_replication_slots WHERE slot_name = '{name}'");
        let text = format!(
            "SELECT pg_drop_replication_slot(slot_name) {slot} AND (wal_status = 'lost' OR restart_lsn IS NULL); \
             SELECT pg_create_physical_replication_slot('{name}', true) WHERE NOT EXISTS (SELECT {slot}); \
             SELECT pg_replication_slot_advance(slot_name, '{sent}') {slot} \
             AND restart_lsn < least('{sent}', CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() END)"
        );
        self.query_briefly("keep WAL for a repository", &text).await.map(drop)
    }

    /// Drops the slots of all repositories except `kept`. It lists `pg_replslot` first, and connects only if there is a slot to drop.
    pub async fn drop_repository_slots(&self, kept: &BTreeSet<RepositoryId>) -> Result<(), InstanceError> {
        let directory = self.config().data_dir.join("pg_replslot");
        let found =
            on_disk("read", &directory.clone(), move || fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>())
                .await?;
        let found: BTreeSet<RepositoryId> = found
            .iter()
            .filter_map(|slot| slot.file_name().to_str()?.strip_prefix(SLOT_PREFIX)?.parse().ok())
            .collect();
        for repository in found.difference(kept) {
            self.query_briefly(
                "drop a repository's slot",
                &format!("SELECT pg_drop_replication_slot('{}')", slot_name(*repository)),
            )
            .await?;
        }
        Ok(())
    }

    /// Creates a named restore point on the leader, and returns its end LSN. The WAL is flushed up to there on return.
    pub async fn create_restore_point(&self, name: &str) -> Result<Lsn, InstanceError> {
        let doing = "create a restore point";
        // Assign a transaction id, because only then does the commit flush the WAL.
        let text = format!("SELECT pg_create_restore_point('{}'), pg_current_xact_id()", name.replace('\'', "''"));
        let answer = Sql::connect(&self.config()).await?.value(doing, &text).await?.unwrap_or_default();
        answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }
}
