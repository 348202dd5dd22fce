//! A cluster's spec: the configuration that a user asks for. Every field is validated here before it is recorded.

pub mod archive;
mod autoscale;
mod bounds;
mod choices;
mod client_sessions;
pub mod clients;
mod creation;
mod error;
pub mod gateway;
mod host_checks;
mod host_rules;
mod isolation;
pub mod keys;
mod limits;
pub mod locale;
pub mod log;
mod names;
pub mod objects;
mod owned_settings;
mod project;
mod regions;
mod resources;
mod runtime;
mod spread;
pub mod tls;
pub mod tuning;

use crate::backups::REPOSITORIES_MAX;
use crate::position::Bytes;
use crate::settings::{CONNECTIONS_DEFAULT, Settings};
use crate::slots::WalBudget;
use crate::spec_values::maintenance_window::{BadWindow, Window};
use crate::spec_values::placement_weights::REGIONS_MAX;
use gateway::RoleLimits;
use objects::check_objects;
use owned_settings::{FEEDBACK, check_setting};
use std::collections::BTreeMap;

pub use crate::spec_values::members_in::{MembersIn, members_in_as_text, members_of, parse_members_in};
pub use choices::{Cascade, Durability, OnLeaderCrash, Tuning};
pub use error::SpecError;
pub use host_rules::{HostRule, HostRules, LABEL_PREFIX, host_rule_keys, set_host_rule};
pub use keys::ClusterSpec;
pub use limits::{MEMBERS_MAX, OBJECTS_MAX, READERS_MAX, WARM_MAX};
pub use names::check_name;
pub use project::DEFAULT_PROJECT;
pub use resources::{CPU_LIMIT_MIN, SHARE_WEIGHT_MAX};
pub use runtime::{BadDestination, Destination, DestinationHost, EGRESS_MAX, Environment, Runtime};

/// The role that consumers of logical slots log in as. No user can make one of that name: the prefix
/// `pgstead_` is reserved.
pub const CONSUMER_ROLE: &str = "pgstead_consumer";

/// The role as which gateways read SCRAM verifiers. It logs in by certificate, to the database `postgres` only.
pub const GATEWAY_ROLE: &str = "pgstead_gateway";

/// Postgres' default for `max_wal_size`.
const MAX_WAL_SIZE: Bytes = Bytes(1 << 30);

impl ClusterSpec {
    /// The switches for automatic work that differ from their defaults.
    pub fn switches_in_words(&self) -> Vec<&'static str> {
        let rebalance = self.rebalance.map(|is_on| if is_on { "rebalance = true" } else { "rebalance = false" });
        rebalance.into_iter().chain((!self.early_copies).then_some("early_copies = false")).collect()
    }

    /// Whether the controller may rebalance the cluster unasked. Specs of earlier releases have no such key, and allow it by their window.
    pub fn allows_rebalancing(&self) -> bool {
        self.rebalance.unwrap_or(self.maintenance_window.is_some())
    }

    /// Whether any backup option differs from its default.
    pub fn names_backups(&self) -> bool {
        !(self.repositories.is_empty()
            && self.backups.is_default()
            && self.recovery_window.is_default()
            && self.drills.is_default())
    }

    /// Whether the cluster needs backups, and has neither a repository nor an archive of its own.
    pub fn lacks_backups(&self) -> bool {
        self.backups_needed && self.repositories.is_empty() && self.archive_command().is_none()
    }

    /// The limits that gateways apply, for the roles that have some.
    pub fn role_limits(&self) -> BTreeMap<String, RoleLimits> {
        let all = self.roles.iter().map(|(name, role)| (name.clone(), role.limits()));
        all.filter(|(_, limits)| !limits.is_default()).collect()
    }

    /// Whether the spec has a key of `[gateway]` or a limit of a role. Such a spec needs the record format `SESSIONS`.
    pub fn names_gateway_keys(&self) -> bool {
        !self.gateway.is_default() || self.roles.values().any(|role| !role.limits().is_default())
    }

    pub fn backups_in_words(&self) -> String {
        self.describe_backups(&self.backups.in_words(), &self.recovery_window.in_words())
    }

    /// Describes the backup options for the record's events, whose texts must be the same in every version.
    pub(crate) fn backups_as_stored(&self) -> String {
        self.describe_backups(&self.backups.to_string(), &self.recovery_window.to_string())
    }

    fn describe_backups(&self, schedule: &str, window: &str) -> String {
        if self.repositories.is_empty() {
            return "no backups (no repository)".to_string();
        }
        let names = self.repositories.iter().cloned().collect::<Vec<_>>().join(" and ");
        let built = self.build_from.as_ref().map(|name| format!(", new standbys from {name}")).unwrap_or_default();
        format!("backups to {names} ({schedule}), recovery window {window}, drills {}{built}", self.drills)
    }

    /// The maintenance window, if there is one.
    pub fn window(&self) -> Result<Option<Window>, BadWindow> {
        self.maintenance_window.as_deref().map(str::parse).transpose()
    }

    /// The number of standbys that must acknowledge a commit (`k`), with the default filled in.
    pub fn needed(&self) -> u8 {
        match self.durability {
            Durability::Asynchronous => 0,
            Durability::Strict | Durability::Available => self.sync_replicas.unwrap_or(u8::from(self.members > 1)),
        }
    }

    /// The settings that members run with: those of the spec, and those that follow from its memory, its tuning, its `[log]` and its
    /// `archive_command`.
    pub fn effective_settings(&self) -> Settings {
        let mut settings = self.settings_with_memory();
        self.tune(&mut settings);
        settings.extend(self.log.settings());
        settings.extend(self.archive_command().map(|_| ("archive_mode".to_string(), "on".to_string())));
        settings
    }

    fn settings_with_memory(&self) -> Settings {
        let Some(memory) = self.memory.or(self.memory_default) else { return self.settings.clone() };
        let connections =
            self.setting("max_connections").and_then(crate::settings::count).unwrap_or(CONNECTIONS_DEFAULT);
        let room = self.wal_volume_size.or(self.volume_size).map(|size| size.0);
        let mut derived = memory.settings(connections, room);
        if self.memory.is_none() {
            // If pgstead chose the memory size, do not derive `max_wal_size`: a larger value would use disk space that the user has not
            // planned for.
            derived.remove("max_wal_size");
        }
        let derived = derived.into_iter().filter(|(name, _)| self.setting(name).is_none());
        derived.chain(self.settings.clone()).collect()
    }

    /// Looks up a Postgres setting in the spec, ignoring the case of its name.
    pub fn setting(&self, name: &str) -> Option<&str> {
        let named = self.settings.iter().find(|(held, _)| held.eq_ignore_ascii_case(name));
        named.map(|(_, value)| value.as_str())
    }

    /// The spec's value of a setting that Postgres counts in MB.
    fn size_of_setting(&self, name: &str) -> Option<Bytes> {
        let text = self.setting(name)?.trim();
        let bare = || text.parse().ok().map(|mib: u64| Bytes(mib.saturating_mul(1 << 20)));
        crate::spec_values::size::parse(text).or_else(bare)
    }

    /// The most WAL that a member may retain: twice `max_wal_size`, plus `wal_keep_size`, plus a fixed slot budget.
    /// An invalid value counts as Postgres' default.
    fn wal_size_max(&self) -> Bytes {
        let derived =
            self.effective_settings().get("max_wal_size").and_then(|text| crate::spec_values::size::parse(text));
        let between = self.size_of_setting("max_wal_size").or(derived).unwrap_or(MAX_WAL_SIZE).0.saturating_mul(2);
        let kept = self.size_of_setting("wal_keep_size").unwrap_or_default().0;
        let of_slots = match self.slot_wal_budget {
            WalBudget::Fixed(budget) => budget.0,
            WalBudget::Auto => 0,
        };
        Bytes(between.saturating_add(kept).saturating_add(of_slots))
    }

    /// True if the cluster has standbys but commits do not wait for them. A single member is not asynchronous, because it cannot fail over.
    pub fn is_asynchronous(&self) -> bool {
        self.durability == Durability::Asynchronous && self.members > 1
    }

    /// Runs every validation that needs no knowledge of the nodes.
    pub fn check(&self) -> Result<(), SpecError> {
        check_name("cluster name", &self.name)?;
        check_name("project name", self.project_name())?;
        if self.members == 0 || self.members > MEMBERS_MAX {
            return Err(SpecError::BadMembers { asked: self.members });
        }
        let standbys = self.members - 1;
        if self.needed() > standbys {
            return Err(SpecError::TooManySyncReplicas { asked: self.needed(), standbys, members: self.members });
        }
        match (self.durability, self.sync_replicas) {
            (Durability::Asynchronous, Some(asked)) if asked > 0 => {
                return Err(SpecError::AsynchronousWithReplicas { asked });
            }
            (Durability::Strict | Durability::Available, _) if standbys > 0 && self.needed() == 0 => {
                return Err(SpecError::NoSyncReplicas { members: self.members, durability: self.durability });
            }
            (Durability::Strict | Durability::Available | Durability::Asynchronous, _) => {}
        }
        self.check_warm()?;
        self.check_runtime()?;
        self.check_survive()?;
        self.check_creation()?;
        self.window()?;
        self.io_limits.check()?;
        self.tls.check()?;
        self.log.check(&|name| self.setting(name).is_some())?;
        self.check_bounds()?;
        self.check_resources()?;
        self.check_placement()?;
        self.check_home()?;
        if self.repositories.len() > REPOSITORIES_MAX {
            let why = format!("there are too many; expected at most {REPOSITORIES_MAX}");
            return Err(SpecError::OutOfBounds { key: "repositories", why });
        }
        if self.build_from.as_ref().is_some_and(|name| !self.repositories.contains(name)) {
            let why = "the cluster does not back up there; name one of its repositories, or give --build-from none"
                .to_string();
            return Err(SpecError::OutOfBounds { key: "build_from", why });
        }
        self.repositories.iter().try_for_each(|name| check_name("repository name", name))?;
        check_objects(&self.roles, &self.databases)?;
        self.clients.check()?;
        self.gateway.check()?;
        self.check_autoscale()?;
        if self.slot_wal_budget != WalBudget::Auto && self.setting("max_slot_wal_keep_size").is_some() {
            return Err(SpecError::TwoWalBudgets { budget: self.slot_wal_budget });
        }
        if let (Some(size), Some(limit)) = (self.volume_size, self.volume_limit)
            && limit < size
        {
            return Err(SpecError::LimitBelowSize { size, limit });
        }
        if let Some(size) = self.wal_volume_size {
            let needed = self.wal_size_max();
            if size.0 < needed {
                return Err(SpecError::WalVolumeTooSmall { size, needed });
            }
        }
        if self.logical_replication && self.setting(FEEDBACK).is_some() {
            let why = "without it a leader removes rows that standbys' copies of logical slots need";
            return Err(SpecError::OwnedSetting { name: FEEDBACK.to_string(), why });
        }
        self.settings.iter().try_for_each(|(name, value)| check_setting(name, value))?;
        self.check_hosts(Self::check)
    }
}

impl ClusterSpec {
    pub(crate) fn check_placement(&self) -> Result<(), SpecError> {
        if self.regions.len() > REGIONS_MAX {
            return Err(SpecError::TooManyRegions { asked: self.regions.len() });
        }
        self.regions.iter().try_for_each(|region| check_name("region", region))?;
        self.storage_class.iter().try_for_each(|class| check_name("storage class", class))?;
        match self.zones_min {
            Some(asked) if asked == 0 || asked > self.members => {
                Err(SpecError::BadZonesMin { asked, members: self.members })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_spec_is_three_members_and_one_acknowledgement() {
        let spec = ClusterSpec::named("app");
        spec.check().unwrap();
        assert_eq!((spec.members, spec.needed()), (3, 1));
    }

    #[test]
    fn refuses_more_acknowledgements_than_standbys() {
        let spec = ClusterSpec { sync_replicas: Some(3), ..ClusterSpec::named("app") };
        assert!(matches!(spec.check(), Err(SpecError::TooManySyncReplicas { asked: 3, standbys: 2, .. })));
    }

    #[test]
    fn rows_that_copies_of_slots_need_are_not_for_a_setting_to_decide() {
        let mut spec = ClusterSpec::named("app");
        spec.settings.insert("Hot_Standby_Feedback".to_string(), "off".to_string());
        spec.check().unwrap();
        spec.logical_replication = true;
        assert!(matches!(spec.check(), Err(SpecError::OwnedSetting { .. })));
    }

    #[test]
    fn refuses_settings_that_safety_rests_on_in_any_case() {
        let mut spec = ClusterSpec::named("app");
        spec.settings.insert("FSYNC".to_string(), "off".to_string());
        assert!(matches!(spec.check(), Err(SpecError::OwnedSetting { .. })));
    }

    #[test]
    fn refuses_names_that_would_surprise_a_path_or_a_shell() {
        for name in ["", "App", "1app", "app-", "a/b", "a b", "ä", &"a".repeat(41)] {
            assert!(check_name("cluster name", name).is_err(), "{name:?}");
        }
    }

    #[test]
    fn durability_is_strict_unless_said_otherwise_and_named_in_snake_case() {
        let spec: ClusterSpec = serde_json::from_str(r#"{"name":"app"}"#).unwrap();
        assert_eq!(spec.durability, Durability::Strict);
        let spec: ClusterSpec = serde_json::from_str(r#"{"name":"app","durability":"asynchronous"}"#).unwrap();
        assert_eq!((spec.durability, spec.needed()), (Durability::Asynchronous, 0));
        assert_eq!((spec.check(), spec.is_asynchronous()), (Ok(()), true));
        let both = ClusterSpec { sync_replicas: Some(1), ..spec };
        assert_eq!(both.check(), Err(SpecError::AsynchronousWithReplicas { asked: 1 }));
    }

    #[test]
    fn no_sync_replica_under_a_synchronous_durability_is_refused() {
        let spec = ClusterSpec { sync_replicas: Some(0), ..ClusterSpec::named("app") };
        assert!(matches!(spec.check(), Err(SpecError::NoSyncReplicas { members: 3, .. })));
    }

    #[test]
    fn a_wal_budget_is_said_once_and_written_only_where_it_was() {
        let mut spec: ClusterSpec = serde_json::from_str(r#"{"name":"app","slot_wal_budget":"8GB"}"#).unwrap();
        assert_eq!(spec.check(), Ok(()));
        assert_eq!(serde_json::to_value(&spec).unwrap()["slot_wal_budget"], "8GB");
        spec.settings.insert("Max_Slot_Wal_Keep_Size".into(), "4GB".into());
        assert!(matches!(spec.check(), Err(SpecError::TwoWalBudgets { .. })));
        // The default `slot_wal_budget` is not stored, so that older voters can read the spec.
        assert!(!serde_json::to_string(&ClusterSpec::named("app")).unwrap().contains("slot_wal_budget"));
        assert!(serde_json::from_str::<ClusterSpec>(r#"{"name":"app","slot_wal_budget":"8"}"#).is_err());
    }

    #[test]
    fn a_volumes_limit_is_not_below_its_size() {
        let text = r#"{"name":"app","volume_size":"200GB","volume_limit":"1TB"}"#;
        let spec: ClusterSpec = serde_json::from_str(text).unwrap();
        assert_eq!(spec.check(), Ok(()));
        let less = ClusterSpec { volume_limit: "199GB".parse().ok(), ..spec };
        assert!(matches!(less.check(), Err(SpecError::LimitBelowSize { .. })));
        assert!(!serde_json::to_string(&ClusterSpec::named("app")).unwrap().contains("volume"));
    }

    #[test]
    fn a_wal_volume_has_room_for_two_checkpoints() {
        let of = |size: &str, settings: &[(&str, &str)]| {
            let mut spec = ClusterSpec { wal_volume_size: size.parse().ok(), ..ClusterSpec::named("app") };
            spec.settings.extend(settings.iter().map(|(name, value)| (name.to_string(), value.to_string())));
            spec.check()
        };
        assert_eq!(of("2GB", &[]), Ok(()));
        assert!(matches!(of("1GB", &[]), Err(SpecError::WalVolumeTooSmall { .. })));
        assert_eq!(of("1GB", &[("Max_WAL_size", "512MB")]), Ok(()));
        assert_eq!(of("1GB", &[("max_wal_size", "256")]), Ok(()), "Postgres counts in MB");
        for size in ["16GB", "16777216kB", "17179869184B", "16384"] {
            assert!(
                matches!(of("20GB", &[("max_wal_size", size)]), Err(SpecError::WalVolumeTooSmall { .. })),
                "{size}"
            );
        }
        assert!(matches!(of("4GB", &[("wal_keep_size", "10GB")]), Err(SpecError::WalVolumeTooSmall { .. })));
        assert!(!serde_json::to_string(&ClusterSpec::named("app")).unwrap().contains("wal_volume"));
    }

    #[test]
    fn a_switch_is_stored_only_if_it_differs_from_its_default() {
        for (key, value, differs) in [
            ("rebalance", true, true),
            ("rebalance", false, true),
            ("early_copies", true, false),
            ("early_copies", false, true),
        ] {
            let spec: ClusterSpec = serde_json::from_str(&format!(r#"{{"name":"app","{key}":{value}}}"#)).unwrap();
            let is_stored = serde_json::to_string(&spec).unwrap().contains(key);
            assert_eq!((is_stored, !spec.switches_in_words().is_empty()), (differs, differs));
        }
    }

    #[test]
    fn a_released_spec_allows_rebalancing_by_its_window() {
        for (keys, allows) in [
            (r#""members":3"#, false),
            (r#""maintenance_window":"Sun 02:00-04:00""#, true),
            (r#""maintenance_window":"Sun 02:00-04:00","rebalance":false"#, false),
            (r#""rebalance":true"#, true),
        ] {
            let spec: ClusterSpec = serde_json::from_str(&format!(r#"{{"name":"app",{keys}}}"#)).unwrap();
            assert_eq!(spec.allows_rebalancing(), allows, "{keys}");
        }
    }

    #[test]
    fn unknown_keys_are_refused() {
        assert!(serde_json::from_str::<ClusterSpec>(r#"{"name":"app","replicas":3}"#).is_err());
    }
}
