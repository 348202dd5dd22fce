//! The Postgres settings that a spec's `tuning` stands for, each with its reason.
//!
//! An upgrade of pgstead must not change the settings of a running cluster. So a released value of [`Tuning`] keeps its list, and a
//! better list needs a new value.

use super::keys::{ClusterSpec, Tuning, WalBudget};
use crate::settings::{Settings, library_names};

pub const PRELOAD: &str = "shared_preload_libraries";
pub const STATEMENTS_LIBRARY: &str = "pg_stat_statements";
pub const WAL_COMPRESSION: &str = "wal_compression";
pub const WAL_SIZE: &str = "max_wal_size";

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// One setting that pgstead chooses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tuned {
    pub name: &'static str,
    pub value: String,
    pub reason: &'static str,
}

const FOR_SSD: &[(&str, &str, &str)] = &[
    ("random_page_cost", "1.1", "An SSD reads scattered pages almost as fast as adjacent ones."),
    ("effective_io_concurrency", "64", "An SSD serves many reads at once."),
    ("maintenance_io_concurrency", "64", "Vacuum and the replay on standbys read ahead as far."),
    ("autovacuum_vacuum_cost_limit", "1000", "Autovacuum may work five times as fast, to keep up with writes."),
];

const FOR_ANY_DISK: &[(&str, &str, &str)] = &[
    ("jit", "off", "Compiling a short query can take longer than running it."),
    ("checkpoint_timeout", "10min", "Fewer checkpoints put fewer whole pages into the WAL."),
    (WAL_COMPRESSION, "lz4", "Whole pages in the WAL shrink, for little CPU."),
    ("autovacuum_vacuum_scale_factor", "0.05", "A table is vacuumed at 5 % dead rows, so it bloats less."),
    ("autovacuum_vacuum_insert_scale_factor", "0.05", "Index-only scans stay fast on a growing table."),
    ("autovacuum_analyze_scale_factor", "0.05", "The planner's statistics follow a large table sooner."),
    ("track_io_timing", "on", "Statistics show how long statements wait for the disk."),
    (PRELOAD, STATEMENTS_LIBRARY, "Postgres counts the calls and the time of each statement."),
    ("log_min_duration_statement", "1s", "The server log shows each slow statement."),
    ("log_parameter_max_length", "0", "Bound parameters may be personal data, and stay out of the log."),
    ("log_temp_files", "10MB", "The server log shows sorts and joins that outgrow work_mem."),
];

const WAL_SIZE_REASON: &str = "Heavy writes force fewer checkpoints. A member with little space uses less.";

impl ClusterSpec {
    /// The settings of the spec's `tuning`, including those that the spec's own settings override.
    pub fn tuned(&self) -> Vec<Tuned> {
        let for_disk = match self.tuning {
            None | Some(Tuning::Off) => return Vec::new(),
            Some(Tuning::Ssd) => FOR_SSD,
            Some(Tuning::Hdd) => &[],
        };
        let fixed = |&(name, value, reason): &(_, &str, _)| Tuned { name, value: value.to_string(), reason };
        let wal_size =
            Tuned { name: WAL_SIZE, value: format!("{}MB", self.tuned_wal_size() / MIB), reason: WAL_SIZE_REASON };
        for_disk.iter().map(fixed).chain([wal_size]).chain(FOR_ANY_DISK.iter().map(fixed)).collect()
    }

    pub fn is_tuned(&self) -> bool {
        self.tuning.is_some_and(|tuning| tuning != Tuning::Off)
    }

    /// Whether the spec's own settings replace this value.
    pub fn overrides(&self, tuned: &Tuned) -> bool {
        let differs = |own: &str| match tuned.name {
            PRELOAD => library_names(own).next().is_none(),
            _ => own != tuned.value,
        };
        self.setting(tuned.name).is_some_and(differs)
    }

    /// The upper bound limits the WAL that a crashed member replays, and that `pg_rewind` copies.
    fn tuned_wal_size(&self) -> u64 {
        let memory = self.memory.or(self.memory_default).map_or(0, |memory| memory.0.0);
        let wanted = (memory / 4).clamp(4 * GIB, 8 * GIB);
        let Some(volume) = self.wal_volume_size.or(self.volume_size) else { return wanted };
        let for_slots = match self.slot_wal_budget {
            WalBudget::Fixed(budget) => budget.0,
            WalBudget::Auto => 0,
        };
        let kept = self.size_of_setting("wal_keep_size").unwrap_or_default().0;
        // Postgres may keep up to twice `max_wal_size` on disk.
        let room = volume.0.0.saturating_sub(for_slots).saturating_sub(kept);
        wanted.min(room / 4).max(80 * MIB)
    }

    /// Adds the tuning to `settings`. The spec's own settings win, but its list of libraries is extended unless it is empty.
    pub(super) fn tune(&self, settings: &mut Settings) {
        for Tuned { name, value, .. } in self.tuned() {
            if self.setting(name).is_none() {
                settings.insert(name.to_string(), value);
            } else if name == PRELOAD {
                for (_, own) in settings.iter_mut().filter(|(held, _)| held.eq_ignore_ascii_case(PRELOAD)) {
                    let libraries = Vec::from_iter(library_names(own));
                    // Some libraries, such as Citus, must come first.
                    if !libraries.is_empty() && !libraries.contains(&value) {
                        own.push_str(&format!(",{value}"));
                    }
                }
            }
        }
    }

    /// The settings that a host's Postgres must accept. They leave out the parts of the tuning that a member can do without.
    pub fn required_settings(&self) -> Settings {
        let is_optional = |name: &str| [PRELOAD, WAL_COMPRESSION].iter().any(|one| name.eq_ignore_ascii_case(one));
        let mut settings = self.effective_settings();
        settings.retain(|name, _| !is_optional(name));
        settings.extend(self.settings.clone().into_iter().filter(|(name, _)| is_optional(name)));
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(mut keys: Value) -> ClusterSpec {
        keys["name"] = "app".into();
        let spec: ClusterSpec = serde_json::from_value(keys).unwrap();
        spec.check().unwrap();
        spec
    }

    #[test]
    fn a_spec_without_tuning_keeps_its_settings() {
        assert_eq!(spec(json!({})).effective_settings(), Settings::new());
        assert_eq!(spec(json!({ "tuning": "off" })).effective_settings(), Settings::new());
        assert_eq!(spec(json!({ "memory_default": "8GB" })).effective_settings().len(), 4);
    }

    #[test]
    fn only_an_ssd_gets_its_costs_and_the_specs_own_setting_wins() {
        let ssd = spec(json!({ "tuning": "ssd", "settings": { "JIT": "on" } })).effective_settings();
        assert_eq!((ssd["random_page_cost"].as_str(), ssd["JIT"].as_str(), ssd.get("jit")), ("1.1", "on", None));
        let hdd = spec(json!({ "tuning": "hdd" })).effective_settings();
        assert_eq!((hdd.get("random_page_cost"), hdd["track_io_timing"].as_str()), (None, "on"));
    }

    #[test]
    fn the_library_joins_the_specs_own_unless_that_list_is_empty() {
        for (own, loaded) in [
            ("pg_cron, auto_explain", "pg_cron, auto_explain,pg_stat_statements"),
            ("\"$libdir/pg_stat_statements\",pg_cron", "\"$libdir/pg_stat_statements\",pg_cron"),
            ("", ""),
        ] {
            let spec = spec(json!({ "tuning": "ssd", "settings": { "Shared_Preload_Libraries": own } }));
            assert_eq!(spec.effective_settings()["Shared_Preload_Libraries"], loaded);
            assert_eq!(spec.required_settings()["Shared_Preload_Libraries"], own);
        }
        let required = spec(json!({ "tuning": "ssd" })).required_settings();
        assert!(!required.contains_key(PRELOAD) && !required.contains_key(WAL_COMPRESSION));
    }

    #[test]
    fn the_wal_size_follows_the_memory_and_fits_the_volume() {
        for (mut keys, size) in [
            (json!({}), "4096MB"),
            (json!({ "memory": "24GB" }), "6144MB"),
            (json!({ "memory_default": "1TB" }), "8192MB"),
            (json!({ "memory": "64GB", "volume_size": "512MB" }), "128MB"),
            (json!({ "volume_size": "1TB", "wal_volume_size": "20GB", "slot_wal_budget": "16GB" }), "1024MB"),
        ] {
            keys["tuning"] = "ssd".into();
            assert_eq!(spec(keys.clone()).effective_settings()[WAL_SIZE], size, "{keys}");
        }
    }

    #[test]
    fn an_owner_of_a_project_may_override_each_tuned_setting() {
        let mut own = spec(json!({ "tuning": "ssd" }));
        own.settings = own.effective_settings();
        assert_eq!((own.check(), crate::access::privileged::in_spec(None, &own)), (Ok(()), None));
    }
}
