//! Carries a source's Postgres settings into the spec of its import.

use pgstead_types::settings::Settings;
use pgstead_types::software::library_key;
use pgstead_types::spec::ClusterSpec;

/// These settings describe the source's host, its logs or its own replication.
const HOST_PREFIXES: &str =
    "archive_ bonjour dynamic_ external_ huge_page krb_ log_file log_rotation_ log_truncate_ recovery_ ssl_ syslog_";
const HOST_SUFFIXES: &str = "_command _directory _file";
const HOST_SETTINGS: &str = "default_transaction_read_only hot_standby_feedback idle_replication_slot_timeout lc_messages \
    log_line_prefix log_timezone max_slot_wal_keep_size max_stack_depth shared_memory_type wal_keep_size wal_sync_method";
/// pgstead derives these from `memory`, if the spec has it.
const FROM_MEMORY: &str = "effective_cache_size maintenance_work_mem shared_buffers work_mem";
/// The libraries of other cluster managers.
const MANAGERS: &str = "bg_mon pg_failover_slots pgautofailover repmgr";

fn has(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|listed| listed == name)
}

/// Adds the source's settings to the spec, whose own settings win. Returns the names of the settings that are left out.
pub fn carry_settings(source: &Settings, spec: &mut ClusterSpec) -> Vec<String> {
    let mut left_out = Vec::new();
    for (name, value) in source {
        if spec.setting(name).is_some() {
            continue;
        }
        let value = if name == "shared_preload_libraries" { without_managers(value) } else { value.clone() };
        let alone = ClusterSpec { settings: [(name.clone(), value.clone())].into(), ..ClusterSpec::named("import") };
        if is_of_host(name) || (spec.memory.is_some() && has(FROM_MEMORY, name)) || alone.check().is_err() {
            left_out.push(name.clone());
        } else {
            spec.settings.insert(name.clone(), value);
        }
    }
    spec.logical_replication |= source.get("wal_level").is_some_and(|level| level == "logical");
    left_out
}

fn is_of_host(name: &str) -> bool {
    match name.split_once('.') {
        Some((library, _)) => has(MANAGERS, library),
        None => {
            has(HOST_SETTINGS, name)
                || HOST_PREFIXES.split_whitespace().any(|prefix| name.starts_with(prefix))
                || HOST_SUFFIXES.split_whitespace().any(|suffix| name.ends_with(suffix))
        }
    }
}

fn without_managers(libraries: &str) -> String {
    let kept = libraries.split(',').map(str::trim).filter(|name| !has(MANAGERS, &library_key(name.trim_matches('"'))));
    kept.collect::<Vec<_>>().join(",")
}
