//! Starts a member's Postgres. If new settings keep Postgres from starting, it starts with the
//! previous ones. The controller is told, so that it restarts no other member with the new settings.

use super::execute::{ExecuteError, Executor};
use crate::member_state::durable_notes::RefusedSettings;
use pgstead_replication::InstanceError;
use pgstead_replication::instance::{InstanceConfig, StartAs, extract_error_text};
use pgstead_types::settings::Settings;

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
        let asked = self.cluster.settings_of(self.member);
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
