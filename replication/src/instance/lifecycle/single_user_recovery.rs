//! Runs a stopped Postgres once as a primary in single-user mode, to finish its recovery and update its control file.

use crate::files;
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

/// For all log since the last checkpoint, at a rate that slow disks reach. Only its end makes a repetition shorter.
pub(crate) const RECOVERY_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

impl Instance {
    /// Starts and stops it as a primary that nobody can connect to, with the settings that it will have.
    pub(crate) async fn recover_as_primary(&self, floors: &BTreeMap<String, u64>) -> Result<(), InstanceError> {
        let config = self.config();
        let prepared = config.data_dir.join("pg_twophase");
        let prepared = on_disk("read", &prepared.clone(), move || Ok(fs::read_dir(prepared)?.count())).await?;
        {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            applied.floors.clone_from(floors);
            // They need a place each, and a log that has begun anew does not know how many there were.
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

/// No process is left, so whatever pid its file names is someone else's.
pub(crate) async fn remove_signals(config: &InstanceConfig) -> Result<(), InstanceError> {
    let data_dir = config.data_dir.clone();
    on_disk("prepare the recovery of", &data_dir.clone(), move || {
        let signals = ["standby.signal", "recovery.signal", "postmaster.pid"];
        signals.iter().try_for_each(|name| files::remove(&data_dir.join(name)).map(drop))
    })
    .await
}
