//! Starts the backups of a pool's metadata and the key rotation of its volumes when they are due.

use super::Storage;
use super::key_rotation::{ERRORS_REPORTED_MAX, ROUNDS_MAX, Seen};
use super::metadata_backups::Contents;
use crate::tasks;
use pgstead_types::Tick;
use pgstead_volumes::BackedUp;
use tokio::task::JoinHandle;

impl Storage {
    pub(super) fn back_up_when_due(&self, contents: Contents, task: &mut Option<JoinHandle<()>>) {
        let runs = task.as_ref().is_some_and(|task| !task.is_finished());
        if !runs && self.state().backups.is_due(&contents, Tick::now()) {
            let storage = self.clone();
            *task = Some(tasks::spawn(async move { storage.back_up(contents).await }));
        }
    }

    async fn back_up(&self, of: Contents) {
        let outcome = self.volumes.back_up(&self.backups).await;
        let outcome = outcome.map_err(|error| crate::error_chain::chain(&error));
        match &outcome {
            Ok(BackedUp::NothingToKeep | BackedUp::Unchanged) => {}
            Ok(BackedUp::Written(to)) => {
                tracing::info!(pool = %self.pool, to = %to.display(), "backed up the pool's metadata");
            }
            Err(why) => tracing::warn!(pool = %self.pool, %why, "cannot back up the pool's metadata"),
        }
        self.state().backups.note(of, outcome.map(drop), Tick::now());
    }
}

impl Storage {
    pub(super) fn maintain_keys_when_due(&self, task: &mut Option<JoinHandle<()>>) {
        let runs = task.as_ref().is_some_and(|task| !task.is_finished());
        if !runs && self.state().keys.is_due(Tick::now()) {
            self.state().keys.tried = Some(Tick::now());
            let storage = self.clone();
            *task = Some(tasks::spawn(async move { storage.maintain_keys().await }));
        }
    }

    async fn maintain_keys(&self) {
        let headers = self.backups.join("headers");
        for _ in 0..ROUNDS_MAX {
            let (seen, goes_on) = match self.volumes.maintain_keys(&headers).await {
                Ok(seen) => {
                    let fails = seen.fails.iter().take(ERRORS_REPORTED_MAX);
                    let told = Seen {
                        encrypted: seen.encrypted,
                        newest: seen.newest,
                        pending: seen.pending,
                        fails: fails
                            .map(|(name, error)| format!("{name}: {}", crate::error_chain::chain(error)))
                            .collect(),
                        locked: seen
                            .locked
                            .iter()
                            .take(ERRORS_REPORTED_MAX)
                            .map(|error| crate::error_chain::chain(error))
                            .collect(),
                        failed: None,
                        headers_fail: seen.headers_fail.as_ref().map(|error| crate::error_chain::chain(error)),
                        not_needed: seen.not_needed,
                    };
                    (told, seen.changed)
                }
                Err(error) => {
                    let why = crate::error_chain::chain(&error);
                    tracing::warn!(pool = %self.pool, %why, "cannot maintain the keys of the pool");
                    let before = self.state().keys.seen.clone();
                    (Seen { failed: Some(why), not_needed: Vec::new(), ..before }, false)
                }
            };
            self.state().keys.seen = seen;
            if !goes_on {
                return;
            }
        }
    }
}
