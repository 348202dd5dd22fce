//! Checks which processes use a data directory: whether Postgres is down or ready, and which programs an earlier daemon left running.

use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::proc;
use pgstead_nofollow as fs;
use pgstead_types::Tick;
use rustix::process::Signal;
use std::path::Path;
use std::time::Duration;

/// How long left-over programs may take to exit after SIGKILL.
const KILL_TIME_MAX: Duration = Duration::from_secs(10);

impl Instance {
    /// Fails if any Postgres process uses the data directory. It asks the guard, if one runs, and also searches `/proc`.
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

/// Keeps the processes of the member's own user. A link or a program's arguments can make another cluster's processes look like its own.
fn own(config: &InstanceConfig, mut found: Vec<proc::Stat>) -> Vec<proc::Stat> {
    found.retain(|process| proc::user_of(process.pid) == Some(config.owner().uid));
    found
}

/// Kills programs such as `pg_basebackup` and `pg_rewind` that a dead daemon has left running on the data directory.
pub(crate) async fn kill_leftover_programs(config: &InstanceConfig) -> Result<(), InstanceError> {
    let begun = Tick::now();
    loop {
        let found = own(config, proc::programs_on(&config.data_dir).map_err(looking(&config.data_dir))?);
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

/// Ends `pg_upgrade` and the servers of an upgrade that a dead daemon has left running. They would keep the volume busy.
pub(crate) async fn end_leftover_upgrade(config: &InstanceConfig) -> Result<(), InstanceError> {
    if !fs::exists(config.staging_dir()) {
        return Ok(());
    }
    let staging = InstanceConfig { data_dir: config.staging_dir(), ..config.clone() };
    // The member's own Postgres may run until the data is marked as unfinished.
    for side in std::iter::once(&staging).chain(fs::exists(config.marker()).then_some(config)) {
        end_private_server(side).await?;
    }
    Ok(())
}

/// Kills a Postgres that runs without a guard, with its children.
pub(crate) async fn end_private_server(config: &InstanceConfig) -> Result<(), InstanceError> {
    kill_leftover_programs(config).await?;
    let begun = Tick::now();
    while let Some(left) = own(config, postgres_processes(config)?).first() {
        left.id().signal(Signal::KILL).map_err(looking(&config.data_dir))?;
        let waited = Tick::now().since(begun);
        if waited > KILL_TIME_MAX {
            return Err(InstanceError::DidNotStop { waited });
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// True if the status in line 8 of `postmaster.pid` says that Postgres is ready, as `pg_ctl` checks it. Polling with connections would make
/// a recovering Postgres fork a process each time.
pub(crate) async fn takes_connections(config: &InstanceConfig) -> bool {
    let path = config.data_dir.join("postmaster.pid");
    let text = on_disk("read", &path.clone(), move || fs::read_to_string(path)).await.unwrap_or_default();
    text.lines().nth(7).is_some_and(|status| ["ready", "standby"].contains(&status.trim()))
}
