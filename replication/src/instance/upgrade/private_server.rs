//! Runs Postgres for an upgrade or a table recovery alone: no client can reach it, and no background worker runs. A subscription's
//! worker would change linked table files, and advance its publisher's slot.

use super::outcome::{Obstacle, UpgradeError};
use super::session::{STEP_TIME_MAX, Session};
use crate::atomic_files::{self, Survives};
use crate::instance::config::optional_features::loadable_settings;
use crate::instance::config::postgresql_conf::quoted;
use crate::instance::config::settings_check::extract_error_text;
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::handle::processes::takes_connections;
use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use crate::proc;
use crate::run::{Output, RunError};
use pgstead_types::majors;
use rustix::process::Signal;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::JoinHandle;

/// It only names a socket in the member's run directory. No member listens on a privileged port.
pub(crate) const PORT: u16 = 1;

/// The spec's settings that loading a schema may depend on, besides the limits and the settings of libraries.
const FROM_SPEC: [&str; 3] = ["shared_preload_libraries", "dynamic_library_path", "extension_control_path"];

const FIXED: &[(&str, &str)] = &[
    ("listen_addresses", ""),
    ("unix_socket_permissions", "0700"),
    ("max_worker_processes", "0"),
    ("max_logical_replication_workers", "0"),
    ("autovacuum", "off"),
    ("jit", "off"),
    ("wal_log_hints", "on"),
    (crate::tablespaces::ALLOW_IN_PLACE, "on"),
    // pg_upgrade 17 refuses any other value.
    ("max_slot_wal_keep_size", "-1"),
    // The files are synced once, at the end. An interrupted conversion is discarded.
    ("fsync", "off"),
    ("wal_init_zero", "off"),
    // A recycled segment's old content would enlarge the delta.
    ("wal_recycle", "off"),
];

/// Writes the configuration into the data directory, where `pg_upgrade` expects it. `old` is the old version's control file. Its limits
/// and its `wal_level` reach the new control file in this way.
pub(crate) async fn configure(config: &InstanceConfig, old: &ControlData) -> Result<(), InstanceError> {
    let mut conf = String::new();
    let mut set = |name: &str, value: &str| conf.push_str(&format!("{name} = {}\n", quoted(value)));
    set("max_replication_slots", "64");
    if majors::OWN_LIMIT_OF_ORIGINS.is_in(config.major) {
        set("max_active_replication_origins", "64");
    }
    // Postgres does not start with room for fewer than two segments.
    set("min_wal_size", &format!("{}MB", (2 * old.segment_bytes) >> 20));
    set("max_wal_size", "2GB");
    for (name, value) in &loadable_settings(config) {
        let name = name.to_ascii_lowercase();
        if FROM_SPEC.contains(&name.as_str()) || name.starts_with("max_") || name.contains('.') {
            set(&name, value);
        }
    }
    old.floors.iter().for_each(|(name, floor)| set(name, &floor.to_string()));
    set("wal_level", if old.logical { "logical" } else { "replica" });
    set("unix_socket_directories", &config.run_dir.to_string_lossy());
    set("port", &PORT.to_string());
    FIXED.iter().for_each(|(name, value)| set(name, value));
    let config = config.clone();
    on_disk("configure", &config.data_dir.clone(), move || {
        atomic_files::remove(&config.run_file(&format!(".s.PGSQL.{PORT}.lock")))?;
        // Only root and Postgres' OS user can open the socket.
        let hba = "local all all trust\n";
        write_files(&config, &[("postgresql.conf", &conf), ("pg_hba.conf", hba), ("postgresql.auto.conf", "")])
    })
    .await
}

/// Replaces the configuration with one that is safe if an operator starts Postgres by hand.
pub(super) fn unconfigure(config: &InstanceConfig) -> std::io::Result<()> {
    write_files(config, &[("postgresql.conf", "listen_addresses = ''\n"), ("pg_hba.conf", "local all all peer\n")])
}

fn write_files(config: &InstanceConfig, files: &[(&str, &str)]) -> std::io::Result<()> {
    files.iter().try_for_each(|(name, text)| {
        atomic_files::replace(&config.data_dir.join(name), text.as_bytes(), config.owner(), Survives::Processes)
    })
}

/// Shuts down the servers of these data directories at once when dropped. Unlike SIGKILL, that frees their shared memory.
pub(super) struct QuitOnDrop(pub Vec<PathBuf>);

impl Drop for QuitOnDrop {
    fn drop(&mut self) {
        for process in self.0.iter().flat_map(|data_dir| proc::programs_on(data_dir).unwrap_or_default()) {
            let _gone = process.id().signal(Signal::QUIT);
        }
    }
}

pub(crate) struct PrivateServer {
    config: InstanceConfig,
    superuser: String,
    postmaster: JoinHandle<Result<Output, RunError>>,
    quit: QuitOnDrop,
}

impl PrivateServer {
    /// Starts a data directory that has been configured.
    pub async fn start(config: &InstanceConfig, superuser: &str) -> Result<Self, UpgradeError> {
        let args = ["-D".to_string(), config.data_dir.to_string_lossy().into_owned()];
        let mut running = Box::pin(config.programs().command(Program::Postgres, args).deadline(STEP_TIME_MAX).output());
        while !takes_connections(config).await {
            let log = match tokio::time::timeout(Duration::from_millis(3), &mut running).await {
                Err(_) => continue,
                Ok(Ok(Output { stderr, .. }) | Err(RunError::Failed { stderr, .. })) => stderr,
                Ok(Err(error)) => return Err(InstanceError::from(error).into()),
            };
            let problem = format!("Postgres {} does not start: {}", config.major, extract_error_text(&log));
            return Err(Obstacle::new(problem, "repair its installation, or change the cluster's settings").into());
        }
        Ok(Self {
            config: InstanceConfig { port: PORT, ..config.clone() },
            superuser: superuser.to_string(),
            postmaster: tokio::spawn(running),
            quit: QuitOnDrop(vec![config.data_dir.clone()]),
        })
    }

    pub(super) async fn session(&self, database: &str) -> Result<Session, InstanceError> {
        Ok(Session(Sql::log_in_without_deadline(&self.config, database, &self.superuser, &[]).await?))
    }

    /// Shuts the server down cleanly.
    pub async fn stop(mut self) -> Result<(), InstanceError> {
        let failed = |error| InstanceError::file("stop the Postgres of", &self.config.data_dir)(error);
        for postmaster in proc::programs_on(&self.config.data_dir).map_err(failed)? {
            postmaster.id().signal(Signal::INT).map_err(failed)?;
        }
        self.postmaster.await.map_err(std::io::Error::other).map_err(failed)??;
        self.quit.0.clear();
        Ok(())
    }
}
