//! Starts a member's Postgres, and reports which settings it has loaded. If new settings keep Postgres from starting, it starts with the
//! previous ones. The controller is told, so that it restarts no other member with the new settings.

use super::execute::{ExecuteError, Executor};
use crate::member::checks::postgres_versions::VersionWatch;
use crate::member::is_steady;
use crate::member_state::durable_notes::{Notes, RefusedSettings};
use pgstead_replication::instance::{InstanceConfig, StartAs, extract_error_text};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::Tick;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::MemberReport;
use pgstead_types::settings::{ENVIRONMENT, Settings, SettingsSeen};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long to wait after the query for settings that are pending a restart has failed.
const ASK_AGAIN: Duration = Duration::from_secs(2);

impl Executor<'_> {
    pub(super) async fn start(&mut self, start: StartAs, restarts: u32) -> Result<(), ExecuteError> {
        if self.cluster.is_to_lead_again(self.member) {
            match self.instance.lower_settings().await {
                Ok(false) => {}
                Ok(true) => tracing::info!(member = %self.member, "settings that standbys share are lower now"),
                // Settings such as `max_connections`, which a standby must not have below its primary's, could not be lowered to the spec's
                // values. Start Postgres anyway, with the previous, higher values.
                Err(error) => {
                    let error = crate::error_chain::chain(&error);
                    tracing::warn!(member = %self.member, %error, "settings that standbys share cannot be lowered");
                }
            }
        }
        let asked = self.cluster.spec.effective_settings();
        let before = self.notes.get().started_with.clone().filter(|before| *before != asked);
        let known = self.notes.get().refused.clone().filter(|refused| refused.settings == asked);
        let why = match (&before, known) {
            (Some(_), Some(refused)) => refused.why,
            _ => match self.instance.start_standby(start).await {
                Err(InstanceError::EndedAtStart { log }) if before.is_some() => extract_error_text(&log),
                started => {
                    started?;
                    return self.note(|noted| {
                        noted.restarts = restarts;
                        noted.started_with = Some(asked);
                        noted.refused = None;
                    });
                }
            },
        };
        let config = self.instance.config();
        let settings = with_others(&config.settings, &asked, before.unwrap_or_default());
        self.instance.set_config(InstanceConfig { settings, ..(*config).clone() });
        // If Postgres fails with the previous settings too, the new settings were not the cause.
        self.instance.start_standby(start).await?;
        tracing::warn!(cluster = %self.cluster.spec.name, member = %self.member, %why, "does not start with the new settings; runs with the previous ones");
        self.note(|noted| {
            noted.restarts = restarts;
            noted.refused = Some(RefusedSettings { settings: asked, why });
        })
    }
}

/// Returns the settings for falling back after Postgres failed to start: the spec's new settings (`asked`) are replaced with the previous
/// ones (`before`), and those that pgstead added itself are kept.
fn with_others(held: &Settings, asked: &Settings, before: Settings) -> Settings {
    let own = held.iter().filter(|(name, _)| !asked.contains_key(*name));
    own.map(|(name, value)| (name.clone(), value.clone())).chain(before).collect()
}

/// Tracks which of the spec's settings a running Postgres has loaded, and which need a restart.
#[derive(Default)]
pub struct SettingsWatch {
    /// The generation of Postgres' configuration files that was last checked, the settings in them that take effect only after a restart,
    /// and those of these settings whose running value is higher than the spec's.
    waiting: Option<(u64, BTreeSet<String>, BTreeSet<String>)>,
    asked: Option<Tick>,
    versions: VersionWatch,
}

impl SettingsWatch {
    /// Asks Postgres which settings still need a restart, if its configuration files have been rewritten since the last query. Does nothing
    /// unless the member is a primary or a streaming standby, and the epoch is confirmed.
    pub async fn look(
        &mut self,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        notes: &Notes,
        seen: &MemberReport,
    ) -> Option<SettingsSeen> {
        if !is_steady(seen) || !cluster.has_stable_roles() {
            return None;
        }
        let asked = cluster.spec.effective_settings();
        let refused = notes.get().refused.as_ref().filter(|refused| refused.settings == asked);
        let refused = notes.get().environment_refusal(cluster).or(refused.map(|refused| &refused.why)).cloned();
        let is_behind = notes.get().environment.as_ref().is_some_and(|held| held.named() != cluster.spec.environment());
        let environment = BTreeSet::from_iter(is_behind.then(|| ENVIRONMENT.to_string()));
        let versions = self.versions.look(instance).await;
        if refused.is_some() {
            return Some(SettingsSeen { refused, versions, waiting: environment, ..SettingsSeen::default() });
        }
        let loaded = instance.has_loaded_config().await;
        let generation = instance.generation().await;
        let is_known = self.waiting.as_ref().is_some_and(|(known, ..)| *known == generation);
        let now = Tick::now();
        if !is_known && self.asked.is_none_or(|asked| now.since(asked) >= ASK_AGAIN) {
            self.asked = Some(now);
            let ask = async {
                Ok::<_, InstanceError>((instance.waiting_for_restart().await?, instance.settings_above_spec().await?))
            };
            match ask.await {
                Ok((mut waiting, higher)) => {
                    waiting.extend(higher.iter().cloned());
                    (self.waiting, self.asked) = (Some((generation, waiting, higher)), None);
                }
                Err(error) => {
                    tracing::debug!(%error, member = %seen.member, "cannot check which settings are pending a restart")
                }
            }
        }
        // Report the settings that need a restart only if Postgres was asked about the current generation of its configuration files.
        let (known, mut waiting, higher) = self.waiting.clone()?;
        waiting.extend(environment);
        (known == generation).then_some(SettingsSeen { loaded, waiting, higher, refused: None, versions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_settings_replace_those_of_the_spec_and_others_stay() {
        let of = |all: &[(&str, &str)]| {
            all.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect::<Settings>()
        };
        let held = of(&[("max_slot_wal_keep_size", "4GB"), ("shared_buffers", "900GB"), ("jit", "off")]);
        let asked = of(&[("shared_buffers", "900GB"), ("jit", "off")]);
        let before = of(&[("shared_buffers", "1GB")]);
        assert_eq!(
            with_others(&held, &asked, before),
            of(&[("max_slot_wal_keep_size", "4GB"), ("shared_buffers", "1GB")])
        );
    }
}
