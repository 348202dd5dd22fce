//! Carries a source's Postgres settings into the spec of its import.

use pgstead_types::settings::Settings;
use pgstead_types::source_facts::{is_of_host, without_managers};
use pgstead_types::spec::ClusterSpec;

/// pgstead derives these from `memory`, if the spec has it.
const FROM_MEMORY: &str = "effective_cache_size maintenance_work_mem shared_buffers work_mem";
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
