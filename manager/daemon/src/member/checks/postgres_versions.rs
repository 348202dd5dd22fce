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
    running: Cached<u64>,
    /// The installed version, cached for one path and modification time of the `postgres` binary.
    installed: Cached<(PathBuf, Option<SystemTime>)>,
}

impl VersionWatch {
    /// A binary that does not run says nothing about the running server. The installed version then stays the last one that was read, or
    /// is taken to be the running one.
    pub async fn look(&mut self, instance: &AnyInstance) -> Option<PostgresVersions> {
        let running = self.running.get(instance.generation().await, instance.running_version()).await?;
        let program = instance.server_program();
        let modified = tokio::fs::metadata(&program).await.and_then(|file| file.modified()).ok();
        self.installed.get((program, modified), instance.installed_version()).await;
        let installed = self.installed.last.as_ref().map_or(&running, |(_, version)| version).clone();
        Some(PostgresVersions { running, installed })
    }
}

/// A version that holds as long as its key is the same.
#[derive(Default)]
struct Cached<Key> {
    last: Option<(Key, String)>,
    failed: Option<(Key, Tick)>,
}

impl<Key: PartialEq> Cached<Key> {
    /// After a failure, `read` runs again only for another key, or after [`ASK_AGAIN`].
    async fn get(&mut self, key: Key, read: impl Future<Output = Result<String, InstanceError>>) -> Option<String> {
        if let Some((_, version)) = self.last.as_ref().filter(|(of, _)| *of == key) {
            return Some(version.clone());
        }
        let now = Tick::now();
        if self.failed.as_ref().is_some_and(|(of, at)| *of == key && now.since(*at) < ASK_AGAIN) {
            return None;
        }
        match read.await {
            Ok(version) => Some(self.last.insert((key, version)).1.clone()),
            Err(error) => {
                tracing::debug!(%error, "cannot read the version of Postgres");
                self.failed = Some((key, now));
                None
            }
        }
    }
}
