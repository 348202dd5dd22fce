//! Makes the base backup of a foreign server fit to be a member's data: without the source's configuration, and with checksums.
//! The directory is still marked as unfinished, so an interrupted run begins again with a new copy.

use super::checksums::{enable_without_sync, set_checksums};
use crate::atomic_files::{self, Survives};
use crate::instance::config::optional_features::loadable_settings;
use crate::instance::config::postgresql_conf::quoted;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::disk::sync::sync_tree;
use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use crate::tablespaces;
use pgstead_types::majors;
use std::time::Duration;

/// The replay grows with the time that the copy took. The caller cancels it by dropping the future.
const TIME_MAX: Duration = Duration::from_hours(7 * 24);

/// These files would override pgstead's settings, or hold the source's secrets.
const SOURCE_FILES: [&str; 15] = [
    "backup_manifest",
    "patroni.dynamic.json",
    "pg_hba.conf",
    "pg_hba.conf.backup",
    "pg_ident.conf",
    "pg_ident.conf.backup",
    "postgresql.auto.conf",
    "postgresql.base.conf",
    "postgresql.base.conf.backup",
    "postgresql.conf",
    "postgresql.conf.backup",
    "recovery.signal",
    "server.crt",
    "server.key",
    "standby.signal",
];

/// Whether `pg_basebackup` has synced the files. If not, pages that get checksums reach the disk only once.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Copied {
    Synced,
    Unsynced,
}

/// Afterwards all files are synced.
pub(crate) async fn adopt_foreign_copy(config: &InstanceConfig, copied: Copied) -> Result<(), InstanceError> {
    let control = ControlData::read(config).await?;
    if !control.has_checksums {
        replay_to_consistency(config, &control).await?;
        match copied {
            Copied::Synced => set_checksums(config, true, &|_| {}).await?,
            Copied::Unsynced => enable_without_sync(config).await?,
        }
    }
    replace_configuration(config, vec![("postgresql.auto.conf", String::new())]).await?;
    if copied == Copied::Unsynced {
        let data_dir = config.data_dir.clone();
        on_disk("sync", &config.data_dir, move || sync_tree(&data_dir)).await?;
    }
    Ok(())
}

/// `pg_checksums` needs a clean shutdown. This Postgres admits no client, writes no WAL, and exits at the end of the backup.
async fn replay_to_consistency(config: &InstanceConfig, control: &ControlData) -> Result<(), InstanceError> {
    let (run_dir, wal_size) = (config.run_dir.to_string_lossy(), format!("{}MB", (64 * control.segment_bytes) >> 20));
    let settings = loadable_settings(config);
    let fixed = [
        ("listen_addresses", ""),
        ("unix_socket_directories", &run_dir),
        // Postgres needs one socket. Under the member's port, the probe would take it for the member's.
        ("port", "1"),
        ("hot_standby", "off"),
        (tablespaces::ALLOW_IN_PLACE, "on"),
        ("restore_command", "exit 1"),
        ("recovery_target", "immediate"),
        ("recovery_target_timeline", "current"),
        ("recovery_target_action", "shutdown"),
        // The whole directory is synced afterwards.
        ("fsync", "off"),
        ("min_wal_size", &wal_size),
        ("max_wal_size", &wal_size),
        // A library may bring its own kind of WAL record.
        ("shared_preload_libraries", settings.get("shared_preload_libraries").map_or("", String::as_str)),
        ("max_replication_slots", "64"),
    ];
    let floors = control.floors.iter().map(|(name, value)| format!("{name} = {value}\n"));
    let origins = majors::OWN_LIMIT_OF_ORIGINS.is_in(config.major).then_some(("max_active_replication_origins", "64"));
    let conf = fixed
        .iter()
        .chain(&origins)
        .map(|(name, value)| format!("{name} = {}\n", quoted(value)))
        .chain(floors)
        .collect();
    let hba = "local all all reject\n".to_string();
    let files = vec![("postgresql.conf", conf), ("pg_hba.conf", hba), ("recovery.signal", String::new())];
    replace_configuration(config, files).await?;
    tablespaces::forbid_changes(&config.data_dir).map_err(InstanceError::file("protect", &config.data_dir))?;
    let args = ["-D", &config.data_dir.to_string_lossy()].map(str::to_string);
    config.programs().command(Program::Postgres, args).deadline(TIME_MAX).output().await?;
    Ok(())
}

/// Removes all [`SOURCE_FILES`], and writes `files`.
async fn replace_configuration(
    config: &InstanceConfig,
    files: Vec<(&'static str, String)>,
) -> Result<(), InstanceError> {
    let (data_dir, owner) = (config.data_dir.clone(), config.owner());
    on_disk("replace the source's configuration in", &config.data_dir, move || {
        SOURCE_FILES.iter().try_for_each(|name| atomic_files::remove(&data_dir.join(name)).map(drop))?;
        files.iter().try_for_each(|(name, text)| {
            atomic_files::replace(&data_dir.join(name), text.as_bytes(), owner, Survives::PowerLoss)
        })
    })
    .await
}
