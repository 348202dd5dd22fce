//! Checks which processes use a data directory: whether Postgres is down or ready, and which programs an earlier daemon left running.

use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::proc;
use pgstead_nofollow as fs;
use pgstead_types::Tick;
use rustix::process::Signal;
use std::path::Path;
use std::time::Duration;

/// For strays to end after SIGKILL.
const KILL_TIME_MAX: Duration = Duration::from_secs(10);

impl Instance {
    /// No process of Postgres is left on this data: by the guard's word, or by looking where there is no guard.
    pub(crate) async fn must_be_down(&self) -> Result<(), InstanceError> {
        if let Some(status) = self.guard_status().await?
            && !status.tree_empty
        {
            return Err(InstanceError::StillRunning);
        }
        if postgres_processes(&self.config())?.is_empty() { Ok(()) } else { Err(InstanceError::StillRunning) }
    }
}

fn looking(data_dir: &Path) -> impl FnOnce(std::io::Error) -> InstanceError + use<> {
    InstanceError::file("look for programs that are using", data_dir)
}

pub(crate) fn postgres_processes(config: &InstanceConfig) -> Result<Vec<proc::Stat>, InstanceError> {
    proc::postgres_in(&config.data_dir).map_err(InstanceError::file("look for processes in", &config.data_dir))
}

/// Kills copies, rewinds and the like that a dead daemon has left at work on the data directory.
pub(crate) async fn kill_leftover_programs(config: &InstanceConfig) -> Result<(), InstanceError> {
    let begun = Tick::now();
    loop {
        let found = proc::programs_on(&config.data_dir).map_err(looking(&config.data_dir))?;
        if found.is_empty() {
            return Ok(());
        }
        for stray in &found {
            stray.id().signal(Signal::KILL).map_err(looking(&config.data_dir))?;
        }
        let waited = Tick::now().since(begun);
        if waited > KILL_TIME_MAX {
            return Err(InstanceError::DidNotStop { waited });
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// What the postmaster writes into the eighth line of its file for `pg_ctl`. To be asked by connections again and again
/// would cost a recovering Postgres a process each time.
pub(crate) async fn takes_connections(config: &InstanceConfig) -> bool {
    let path = config.data_dir.join("postmaster.pid");
    let text = on_disk("read", &path.clone(), move || fs::read_to_string(path)).await.unwrap_or_default();
    text.lines().nth(7).is_some_and(|status| ["ready", "standby"].contains(&status.trim()))
}
