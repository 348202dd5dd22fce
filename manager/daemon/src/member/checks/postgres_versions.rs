//! Keeps the running and the installed version of a member's Postgres, and reads each again only when it may have changed.

use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::Tick;
use pgstead_types::settings::PostgresVersions;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

/// How long to wait after a version could not be read, for example while a package upgrade replaces the `postgres` binary.
const ASK_AGAIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct VersionWatch {
    /// The version of the running server, cached for one generation of the configuration. Every start increases the generation.
    running: Option<(u64, String)>,
    /// The installed version, cached for one path and modification time of the `postgres` binary.
    installed: Option<((PathBuf, Option<SystemTime>), String)>,
    failed_at: Option<Tick>,
}

impl VersionWatch {
    pub async fn look(&mut self, instance: &AnyInstance) -> Option<PostgresVersions> {
        let now = Tick::now();
        if self.failed_at.is_some_and(|at| now.since(at) < ASK_AGAIN) {
            return None;
        }
        let read = self.read(instance).await;
        self.failed_at = read.is_err().then_some(now);
        read.inspect_err(|error| tracing::debug!(%error, "cannot read the version of Postgres")).ok()
    }

    async fn read(&mut self, instance: &AnyInstance) -> Result<PostgresVersions, InstanceError> {
        let generation = instance.generation().await;
        let running = match &self.running {
            Some((of, version)) if *of == generation => version.clone(),
            _ => instance.running_version().await?,
        };
        self.running = Some((generation, running.clone()));
        let program = instance.server_program();
        let modified = (program.clone(), tokio::fs::metadata(program).await.and_then(|file| file.modified()).ok());
        let installed = match &self.installed {
            Some((of, version)) if *of == modified => version.clone(),
            _ => instance.installed_version().await?,
        };
        self.installed = Some((modified, installed.clone()));
        Ok(PostgresVersions { running, installed })
    }
}
