//! Reports which of the spec's settings a running Postgres has loaded, which need a restart, and its version.

use super::postgres_versions::VersionWatch;
use crate::member::is_steady;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::durable_notes::Notes;
use crate::member_state::ordered_upkeep::RunEnded;
use pgstead_replication::{AnyInstance, InstanceConfig, InstanceError};
use pgstead_types::settings::{ENVIRONMENT, PostgresVersions, SettingsSeen};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait after the query for settings that are pending a restart has failed.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// A check asks for the pending settings only at a new generation.
type Checked = (VersionWatch, Option<PostgresVersions>, Result<Option<Pending>, InstanceError>);

#[derive(Default)]
pub struct SettingsWatch {
    check: Periodic<Checked>,
    version_watch: VersionWatch,
    versions: Option<PostgresVersions>,
    pending: Option<Pending>,
    has_failed: bool,
}

/// The settings that wait for a restart, at one generation of the configuration files.
struct Pending {
    generation: u64,
    /// The configuration that Postgres had loaded then. Steps also rewrite the files, and the answer stays true for the same configuration.
    loaded: Option<Arc<InstanceConfig>>,
    waiting: BTreeSet<String>,
    /// The settings whose running value is higher than the spec's.
    higher: BTreeSet<String>,
}

impl SettingsWatch {
    /// Reports nothing unless the member is steady, and Postgres has answered for its present configuration.
    pub fn look(&mut self, turn: &Turn, notes: &Notes) -> Option<SettingsSeen> {
        let Turn { cluster, generation, is_loaded, .. } = *turn;
        if let Some((version_watch, versions, pending)) = self.check.take() {
            (self.version_watch, self.versions, self.has_failed) = (version_watch, versions, pending.is_err());
            match pending {
                Ok(pending) => self.pending = pending.or(self.pending.take()),
                Err(error) => tracing::debug!(%error, "cannot check which settings are pending a restart"),
            }
        }
        if !is_steady(turn.seen) || !cluster.has_stable_roles() {
            return None;
        }
        let config = turn.instance.config();
        if turn.may_start && self.check.is_due(if self.has_failed { ASK_AGAIN } else { Duration::ZERO }) {
            let asks = self.pending.as_ref().is_none_or(|pending| pending.generation != generation);
            let (instance, loaded) = (turn.instance.clone(), is_loaded.then(|| config.clone()));
            let mut watch = std::mem::take(&mut self.version_watch);
            self.check.start(asks.then_some(turn.wake), async move {
                let versions = watch.look(&instance).await;
                (watch, versions, if asks { ask(&instance, generation, loaded).await.map(Some) } else { Ok(None) })
            });
        }
        let (noted, versions) = (notes.get(), self.versions.clone());
        let refused =
            noted.refused.as_ref().filter(|refused| refused.settings == cluster.settings_of(turn.seen.member));
        let refused = noted.environment_refusal(cluster).or(refused.map(|refused| &refused.why)).cloned();
        let is_behind = noted.environment.as_ref().is_some_and(|held| held.named() != cluster.spec.environment());
        let mut waiting = BTreeSet::from_iter(is_behind.then(|| ENVIRONMENT.to_string()));
        if refused.is_some() {
            return Some(SettingsSeen { refused, versions, waiting, ..SettingsSeen::default() });
        }
        let pending = self.pending.as_ref().filter(|pending| {
            pending.generation == generation || pending.loaded.as_ref().is_some_and(|old| Arc::ptr_eq(old, &config))
        })?;
        waiting.extend(pending.waiting.union(&pending.higher).cloned());
        Some(SettingsSeen { loaded: is_loaded, waiting, higher: pending.higher.clone(), refused: None, versions })
    }

    pub fn forget(&mut self) {
        *self = Self { version_watch: std::mem::take(&mut self.version_watch), ..Self::default() };
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.check.run_now(ended);
    }
}

async fn ask(
    instance: &AnyInstance,
    generation: u64,
    loaded: Option<Arc<InstanceConfig>>,
) -> Result<Pending, InstanceError> {
    let (waiting, higher) = (instance.waiting_for_restart().await?, instance.settings_above_spec().await?);
    Ok(Pending { generation, loaded, waiting, higher })
}
