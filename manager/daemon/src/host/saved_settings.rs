//! What this host was set up with. A repeated `pgstead init` or `pgstead node join` compares `node.toml` with it, because only the daemon
//! can open the record. Hosts that an older build has set up get the file at the daemon's next start.

use super::config::NodeConfig;
use super::files::{self, Layout};
use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

type Settings = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedSettings {
    /// By their keys in `node.toml`.
    settings: Settings,
    /// The id of the token that this host has joined with.
    pub token: Option<String>,
    /// The fingerprint in that token. It names the deployment also after a rotation of the CA.
    pub token_ca: Option<String>,
    /// Whether the daemon's last run ended because the node was removed.
    pub is_removed: bool,
}

impl SavedSettings {
    /// The settings that place a node. The daemon records a change of them when it starts.
    pub fn of_node(config: &NodeConfig) -> Self {
        let mut new = Self::default();
        new.set("name", &config.name);
        new.set("host", &config.host);
        new.set("port", &config.port.to_string());
        new.set("region", &config.region);
        new.set("zone", &config.zone);
        new
    }

    /// Adds the settings that `pgstead init` records for the whole deployment.
    pub fn of_first_node(config: &NodeConfig) -> Self {
        let mut new = Self::of_node(config);
        new.set("ports.first", &config.ports.first.to_string());
        new.set("ports.last", &config.ports.last.to_string());
        new.set("timing.lease_ms", &config.timing.lease_ms.to_string());
        new
    }

    fn set(&mut self, key: &str, value: &str) {
        self.settings.insert(key.to_string(), value.to_string());
    }

    pub fn load(layout: &Layout) -> anyhow::Result<Self> {
        let path = layout.saved_settings();
        let saved: Option<Self> = files::read_json(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(saved.unwrap_or_default())
    }

    pub fn save(&self, layout: &Layout) -> anyhow::Result<()> {
        let path = layout.saved_settings();
        files::write_json(&path, self).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Describes each saved setting that has another value in `wanted`.
    pub fn differences(&self, wanted: &Self) -> Vec<String> {
        let describe = |(key, new): (&String, &String)| {
            let old = self.settings.get(key).filter(|old| *old != new)?;
            Some(format!("{key} is {old:?} on this host, and {new:?} in the configuration"))
        };
        wanted.settings.iter().filter_map(describe).collect()
    }

    /// Saves what the daemon runs with. A failure, as on a full disk, must not stop the daemon.
    pub fn note_run(config: &NodeConfig, is_removed: bool) {
        let layout = Layout::new(&config.data_dir);
        let before = Self::load(&layout).unwrap_or_default();
        let mut now = Self { is_removed, ..before.clone() };
        now.settings.extend(Self::of_node(config).settings);
        if now != before
            && let Err(error) = now.save(&layout)
        {
            tracing::warn!("{error:#}");
        }
    }
}
