//! Runs a stopped Postgres once as a primary in single-user mode, to finish its recovery and update its control file.

use crate::atomic_files;
use crate::instance::config::postgresql_conf::conf_path;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::applied_config::DynamicConfig;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use pgstead_nofollow as fs;
use pgstead_types::report::ClientAccess;
use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;

/// Long enough to replay all WAL since the last checkpoint on a slow disk. An interrupted recovery has to start from the beginning.
pub(crate) const RECOVERY_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

impl Instance {
    /// Starts and stops Postgres as a primary in single-user mode, with the member's settings. No client can connect.
    pub(crate) async fn recover_as_primary(&self, floors: &BTreeMap<String, u64>) -> Result<(), InstanceError> {
        let config = self.config();
        let prepared = config.data_dir.join("pg_twophase");
        let prepared = on_disk("read", &prepared.clone(), move || Ok(fs::read_dir(prepared)?.count())).await?;
        {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            applied.floors.clone_from(floors);
            // Raise `max_prepared_transactions` to the number of existing prepared transactions. After `pg_resetwal`, the value in the
            // control file is too low for them.
            let minimum = applied.floors.entry("max_prepared_transactions".to_string()).or_default();
            *minimum = (*minimum).max(prepared as u64);
        }
        self.write_config(DynamicConfig::at_start(ClientAccess::Holding), true).await?;
        remove_signals(&self.config()).await?;
        let conf = format!("config_file={}", conf_path(&self.config()).display());
        let args = ["--single", "-D", &config.data_dir.to_string_lossy(), "-c", &conf, "postgres"].map(str::to_string);
        let run = config.programs().command(Program::Postgres, args);
        run.stdin(Vec::new()).deadline(RECOVERY_TIME_MAX).output().await?;
        Ok(())
    }
}

/// Removes the signal files, so that Postgres starts as a primary. It also removes `postmaster.pid`, whose pid may be reused by now.
pub(crate) async fn remove_signals(config: &InstanceConfig) -> Result<(), InstanceError> {
    let data_dir = config.data_dir.clone();
    on_disk("prepare the recovery of", &data_dir.clone(), move || {
        let signals = ["standby.signal", "recovery.signal", "postmaster.pid"];
        signals.iter().try_for_each(|name| atomic_files::remove(&data_dir.join(name)).map(drop))
    })
    .await
}
