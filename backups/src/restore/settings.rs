//! The `postgresql.conf` of a fetched directory, which plain Postgres starts from on a host that pgstead knows nothing about.

use crate::wal::parameters::Parameters;
use pgstead_types::Timeline;
use pgstead_types::majors;
use pgstead_types::settings::Settings;

/// Members have room for so many replication origins. Before Postgres 18, `max_replication_slots` is their limit.
const ORIGINS: u32 = 64;
/// Replay or the results of queries depend on these settings, and the size of the host does not matter to them.
const PORTABLE: [&str; 8] = [
    "shared_preload_libraries",
    "max_active_replication_origins",
    "timezone",
    "datestyle",
    "intervalstyle",
    "search_path",
    "default_text_search_config",
    "default_transaction_isolation",
];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FetchedSettings {
    /// What the replay needs, and the cluster's settings that fit any host.
    pub applied: Settings,
    /// The cluster's other settings. They may need the old host's memory or files.
    pub commented_out: Settings,
}

impl FetchedSettings {
    /// `spec` is from the backup's manifest. `parameters` are newer, so they win.
    pub(super) fn calc(spec: &serde_json::Value, major: u16, parameters: Option<Parameters>) -> Self {
        let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.".contains(&byte));
        let asked = spec["settings"].as_object().into_iter().flatten().filter(|(name, _)| is_name(name));
        let asked = asked.filter_map(|(name, value)| Some((name.to_lowercase(), value.as_str()?.to_string())));
        // A name with a dot belongs to an extension.
        let (mut applied, mut commented_out): (Settings, Settings) =
            asked.partition(|(name, _)| PORTABLE.contains(&name.as_str()) || name.contains('.'));
        applied.entry("timezone".into()).or_insert_with(|| "UTC".into());
        if majors::OWN_LIMIT_OF_ORIGINS.is_in(major) {
            applied.entry("max_active_replication_origins".into()).or_insert_with(|| ORIGINS.to_string());
        }
        let slots = commented_out.get("max_replication_slots").and_then(|count| count.trim().parse::<u32>().ok());
        let mut needed = vec![("max_replication_slots", slots.unwrap_or(0).max(ORIGINS).to_string())];
        if let Some(parameters) = parameters {
            needed.extend([
                ("max_connections", parameters.max_connections.to_string()),
                ("max_prepared_transactions", parameters.max_prepared_transactions.to_string()),
                ("max_locks_per_transaction", parameters.max_locks_per_transaction.to_string()),
                ("wal_level", if parameters.is_wal_logical { "logical" } else { "replica" }.into()),
                // Postgres deletes all commit timestamps when it starts with this off.
                ("track_commit_timestamp", if parameters.track_commit_timestamp { "on" } else { "off" }.into()),
            ]);
        }
        for (name, value) in needed {
            commented_out.remove(name);
            applied.insert(name.into(), value);
        }
        Self { applied, commented_out }
    }

    pub(super) fn render(&self, timeline: Timeline) -> String {
        let lines = |settings: &Settings, prefix: &str| -> String {
            let escaped = |value: &str| value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n");
            settings.iter().map(|(name, value)| format!("{prefix}{name} = '{}'\n", escaped(value))).collect()
        };
        format!(
            "# All WAL is in pg_wal. Subscriptions do not run, so they take no changes from the source's publishers.\n\
             restore_command = 'exit 1'\nrecovery_target_timeline = '{timeline}'\nhot_standby = off\nallow_in_place_tablespaces = on\n\
             max_logical_replication_workers = 0\nlisten_addresses = ''\ninclude_if_exists = 'pgstead.defaults.conf'\n\n\
             # The replay or the results of queries depend on these settings.\n{}\n\
             # The cluster's other settings at the time of the backup. They may need the old host's memory or files.\n{}",
            lines(&self.applied, ""),
            lines(&self.commented_out, "#"),
        )
    }
}
