//! Starts a real postmaster once during a restore drill. Single-user mode sets up no TLS, sockets or access rules, so it would not reveal
//! settings that keep a restored cluster from starting.

use crate::atomic_files::{self, Survives};
use crate::instance::config::postgresql_conf::conf_path;
use crate::instance::config::settings_check::extract_error_text;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::processes::takes_connections;
use crate::instance::{Instance, InstanceError};
use crate::postgres_programs::Program;
use crate::proc;
use crate::run::RunError;
use rustix::process::Signal;
use std::time::Duration;

/// The time limit for a trial start of restored data. The data was shut down cleanly, so only preloaded libraries can make it slow.
const START_TIME_MAX: Duration = Duration::from_mins(10);
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl Instance {
    /// Starts Postgres with the member's configuration, and stops it when it is ready. Afterwards the data is only good for deleting.
    ///
    /// It starts as a standby, like every member. So no subscription and no scheduled job of the source runs. The access rules of a
    /// restore admit no client.
    pub async fn try_start_restored(&self) -> Result<(), InstanceError> {
        let config = self.config();
        let (signal, owner) = (config.data_dir.join("standby.signal"), config.owner());
        on_disk("write", &signal.clone(), move || atomic_files::replace(&signal, b"", owner, Survives::PowerLoss))
            .await?;
        let conf = format!("config_file={}", conf_path(&self.config()).display());
        // Start the trial Postgres without a Unix socket, so that the member's probe cannot mistake it for the member's regular Postgres.
        let args = ["-D", &config.data_dir.to_string_lossy(), "-c", &conf, "-c", "unix_socket_directories="];
        let run = config.programs().command(Program::Postgres, args.map(str::to_string));
        let mut postmaster = std::pin::pin!(run.deadline(START_TIME_MAX).output());
        while !takes_connections(&self.config()).await {
            let log = match tokio::time::timeout(LOOK_EVERY, &mut postmaster).await {
                Err(_) => continue,
                Ok(Ok(output)) => output.stderr,
                Ok(Err(RunError::Failed { stderr, .. })) => stderr,
                Ok(Err(error)) => return Err(error.into()),
            };
            return Err(InstanceError::SingleUserMode {
                doing: "start with the cluster's settings".into(),
                why: extract_error_text(&log),
            });
        }
        // End the trial Postgres with an immediate shutdown, which unlike SIGKILL removes its shared memory.
        let stopping = |error| InstanceError::file("stop the Postgres of", &config.data_dir)(error);
        for process in proc::programs_on(&config.data_dir).map_err(stopping)? {
            process.id().signal(Signal::QUIT).map_err(stopping)?;
        }
        match postmaster.await {
            Ok(_) | Err(RunError::Failed { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
