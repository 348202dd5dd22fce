//! Turns Patroni's `parameters` and a server's own settings into the spec's settings and durability.

use super::keys::{entries, flag, has, scalar};
use super::notes::{Notes, shown};
use pgstead_types::settings::{Settings, is_on, library_names};
use pgstead_types::source_facts::{is_of_host, without_managers};
use pgstead_types::spec::{ClusterSpec, Durability, SpecError};
use serde_json::Value;

/// Patroni takes these only from its dynamic configuration.
const ONLY_DYNAMIC: &str = "cluster_name hot_standby listen_addresses max_connections max_locks_per_transaction \
    max_prepared_transactions max_replication_slots max_wal_senders max_worker_processes port track_commit_timestamp \
    wal_keep_segments wal_keep_size wal_level wal_log_hints";

const ARCHIVE_COMMAND: &str = "archive_command";
const STANDBY_NAMES: &str = "synchronous_standby_names";
const PRELOADED: &str = "shared_preload_libraries";

/// The `parameters` of a configuration, with names in lower case.
pub(super) fn parameters_of(config: &Value, is_of_one_host: bool, notes: &mut Notes) -> Settings {
    let (mut settings, parameters) = (Settings::new(), &config["postgresql"]["parameters"]);
    if !parameters.is_null() && !parameters.is_object() {
        notes.add("postgresql.parameters", "left out; expected names with values");
    }
    for (name, value) in entries(parameters) {
        let name = name.to_ascii_lowercase();
        match scalar(value) {
            Some(_) if is_of_one_host && has(ONLY_DYNAMIC, &name) => {
                note(notes, &name, "left out of a host's file, where Patroni ignores it too");
            }
            Some(value) => drop(settings.insert(name, value)),
            None => note(notes, &name, "left out; expected one value"),
        }
    }
    settings
}

fn note(notes: &mut Notes, name: &str, text: &str) {
    notes.add(&format!("setting {}", shown(name)), text);
}

/// The settings that a spec can have. `all` are all settings of the same member.
pub(super) fn carried(settings: &Settings, all: &Settings, notes: &mut Notes) -> Settings {
    let mode = all.get("archive_mode").map_or("off", String::as_str);
    let is_always = mode.eq_ignore_ascii_case("always");
    let archives = (is_always || is_on(mode)) && all.get(ARCHIVE_COMMAND).is_some_and(|command| !command.is_empty());
    let mut kept = Settings::new();
    for (name, given) in settings {
        let value = if name == PRELOADED { without_managers(given) } else { given.clone() };
        if name == PRELOADED && library_names(&value).count() < library_names(given).count() {
            note(notes, name, "the libraries of other cluster managers are left out");
        }
        let alone = ClusterSpec { settings: [(name.clone(), value.clone())].into(), ..ClusterSpec::named("alone") };
        let why = match (name.as_str(), alone.check()) {
            ("archive_mode", _) if is_always && archives => "only the leader runs archive_command".to_string(),
            // The spec has these in another form.
            ("archive_mode" | "wal_level" | STANDBY_NAMES, _) => continue,
            (ARCHIVE_COMMAND | "archive_timeout", _) if !archives => {
                "left out, because the server archives nothing".to_string()
            }
            // The error would repeat the name.
            _ if shown(name) != name => "left out; expected the name of a setting".to_string(),
            (_, Err(SpecError::OwnedSetting { why, .. })) => format!("left out, because it belongs to pgstead ({why})"),
            (_, Err(error)) => format!("left out: {error}"),
            ("wal_keep_size" | "wal_keep_segments", _) => "left out, because slots keep the members' WAL".to_string(),
            (other, Ok(())) if is_of_host(other) && !has("archive_command archive_timeout", other) => {
                "left out, because it describes the old host or its replication; --set overrides that where pgstead allows it"
                    .to_string()
            }
            (_, Ok(())) => {
                kept.insert(name.clone(), value);
                continue;
            }
        };
        note(notes, name, &why);
    }
    kept
}

/// Notes the carried settings that need more than their value.
pub(super) fn note_consequences(spec: &ClusterSpec, notes: &mut Notes) {
    let has_cron = spec.setting(PRELOADED).is_some_and(|all| library_names(all).any(|library| library == "pg_cron"));
    if has_cron && !spec.setting("cron.use_background_workers").is_some_and(is_on) {
        notes.add("pg_cron", "its jobs cannot log in on localhost; set cron.use_background_workers = \"on\"");
    }
    if spec.setting(ARCHIVE_COMMAND).is_some() {
        let name = &spec.name;
        let text = format!(
            "it is kept, but its tool must find the data and the socket in clusters/{name} of the node's data_dir"
        );
        note(notes, ARCHIVE_COMMAND, &text);
    }
}

/// Sets what commits wait for. `spec` has its number of members.
pub(super) fn set_durability(spec: &mut ClusterSpec, dynamic: &Value, all: &Settings, notes: &mut Notes) {
    let mode = &dynamic["synchronous_mode"];
    let names = all.get(STANDBY_NAMES).map_or("", |names| names.trim());
    let is_quorum = mode.as_str().is_some_and(|mode| mode.eq_ignore_ascii_case("quorum"));
    let (durability, count) = if is_quorum || flag(mode) == Some(true) {
        let is_strict = flag(&dynamic["synchronous_mode_strict"]) == Some(true);
        let count = scalar(&dynamic["synchronous_node_count"]).and_then(|count| count.parse().ok());
        (if is_strict { Durability::Strict } else { Durability::Available }, count.unwrap_or(1))
    } else if names.is_empty() {
        (Durability::Asynchronous, 0)
    } else {
        note(notes, STANDBY_NAMES, "any standby may acknowledge, unless its host's rule has acknowledges = false");
        (Durability::Strict, standbys_needed(names))
    };
    if !mode.is_null() && !is_quorum && flag(mode).is_none() {
        notes.add("synchronous_mode", "it counts as off, as in Patroni; expected on, off or quorum");
    }
    let standbys = spec.members.saturating_sub(1);
    let possible = u8::try_from(count).unwrap_or(u8::MAX).min(standbys);
    if count > u64::from(possible) {
        notes.add("sync_replicas", &format!("commits wait for {possible} standbys, because there are no more"));
    }
    spec.durability = durability;
    spec.sync_replicas = Some(possible).filter(|count| *count > 1);
}

/// The 2 of `ANY 2 (a, b, c)`, `FIRST 2 (a, b, c)` or `2 (a, b, c)`.
fn standbys_needed(names: &str) -> u64 {
    let count = names.split_once('(').and_then(|(head, _)| head.split_whitespace().next_back()?.parse().ok());
    count.unwrap_or(1)
}
