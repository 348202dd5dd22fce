//! Postgres settings: parsing values as Postgres does, and the state of a change of settings on a member.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Postgres settings by name, as in `postgresql.conf`.
pub type Settings = BTreeMap<String, String>;

/// Postgres' own default of `max_connections`.
pub const CONNECTIONS_DEFAULT: u64 = 100;

/// The settings that a hot standby must not have lower than its primary, with Postgres' defaults.
const SHARED_WITH_STANDBYS: [(&str, u64); 4] = [
    ("max_connections", CONNECTIONS_DEFAULT),
    ("max_worker_processes", 8),
    ("max_prepared_transactions", 0),
    ("max_locks_per_transaction", 64),
];

/// The values of the settings that a hot standby must not have lower than its primary, with defaults filled in.
pub fn shared_with_standbys(settings: &Settings) -> impl Iterator<Item = (&'static str, u64)> + '_ {
    SHARED_WITH_STANDBYS.into_iter().map(|(name, standard)| {
        let held = settings.iter().find(|(held, _)| held.eq_ignore_ascii_case(name));
        (name, held.and_then(|(_, value)| count(value)).unwrap_or(standard))
    })
}

/// Reads a count as Postgres' `parse_int` does: decimal, hexadecimal, octal, or a real number that is rounded.
/// `None` for anything else, including negative numbers and units.
pub fn count(value: &str) -> Option<u64> {
    let value = value.trim().to_ascii_lowercase();
    let digits = value.strip_prefix('+').unwrap_or(&value);
    if let Some(hexadecimal) = digits.strip_prefix("0x") {
        return u64::from_str_radix(hexadecimal, 16).ok();
    }
    if digits.contains(['.', 'e']) {
        let rounded = digits.parse::<f64>().ok()?.round_ties_even();
        return format!("{rounded:.0}").parse().ok();
    }
    u64::from_str_radix(digits, if digits.starts_with('0') { 8 } else { 10 }).ok()
}

/// The value of `recovery_min_apply_delay`, unless it is absent or zero.
pub fn apply_delay(settings: &Settings) -> Option<&str> {
    let (_, value) = settings.iter().find(|(name, _)| name.eq_ignore_ascii_case("recovery_min_apply_delay"))?;
    let number = value.trim().trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    (count(number) != Some(0)).then_some(value.as_str())
}

/// Parses a boolean as Postgres does, which accepts a prefix of `true` or `yes`.
pub fn is_on(value: &str) -> bool {
    let value = value.to_ascii_lowercase();
    let begins = |word: &str| !value.is_empty() && word.starts_with(&value);
    begins("true") || begins("yes") || value == "on" || value == "1"
}

/// When members are restarted for settings that need it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartWhen {
    Now,
    /// Restart in the cluster's next maintenance window.
    InWindow,
}

/// The entry of [`SettingsSeen::waiting`] for a member that runs with another runtime or image than the spec's. No setting has this name.
pub const ENVIRONMENT: &str = "the runtime or image";

/// A node's report on the Postgres settings of one member.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SettingsSeen {
    /// The running Postgres has loaded the spec's settings.
    pub loaded: bool,
    /// Changed settings that take effect only when Postgres is restarted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub waiting: BTreeSet<String>,
    /// Lowered settings that this member still runs with the old, higher value. Only settings that a standby must not have lower than its
    /// primary are listed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub higher: BTreeSet<String>,
    /// Postgres' error message, if it failed to start with the spec's settings and runs with the previous ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// The running and the installed Postgres version. `None` until the node has checked, and from older daemons.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versions: Option<PostgresVersions>,
}

/// Full version numbers, such as `17.2`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PostgresVersions {
    /// The version of the running server.
    pub running: String,
    /// The version that the next start would run.
    pub installed: String,
}

/// Settings that a node found outside the spec, usually from `ALTER SYSTEM`, and removed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Overrides {
    /// The names of the overridden settings, without values, which may hold secrets. Empty if they were reset before the node looked.
    pub names: BTreeSet<String>,
    /// Because of the overridden settings, the member may have acknowledged commits that no standby had.
    pub commits_at_risk: bool,
}

impl Overrides {
    /// Limits the names of overridden settings, to keep reports and events small.
    const NAMES_MAX: usize = 20;
    const NAME_CHARS_MAX: usize = 128;

    pub fn merge(&mut self, other: Overrides) {
        self.commits_at_risk |= other.commits_at_risk;
        self.names.extend(other.names.iter().map(|name| name.chars().take(Self::NAME_CHARS_MAX).collect()));
        while self.names.len() > Self::NAMES_MAX {
            self.names.pop_last();
        }
    }

    /// The names of the Postgres settings that were changed outside the spec, separated by commas for a message.
    pub fn listed(&self) -> String {
        let names: Vec<&str> = self.names.iter().map(String::as_str).collect();
        if names.is_empty() { "unknown settings".to_string() } else { names.join(", ") }
    }
}

/// The Postgres settings that a node last found changed outside the spec on a member. The node repeats this report until the record
/// has stored the report's `number`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OverridesSeen {
    /// A counter that rises each time the node finds settings on this member that were changed outside the spec.
    pub number: u32,
    pub found: Overrides,
}

/// A setting whose value has changed. `None` stands for Postgres' default.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changed<'a> {
    pub name: &'a str,
    pub before: Option<&'a str>,
    pub after: Option<&'a str>,
}

/// The settings that differ between `before` and `after`, sorted by name.
pub fn changed<'a>(before: &'a Settings, after: &'a Settings) -> Vec<Changed<'a>> {
    let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let value = |settings: &'a Settings, name: &String| settings.get(name).map(String::as_str);
    let each = names.into_iter().map(|name| Changed { name, before: value(before, name), after: value(after, name) });
    each.filter(|changed| changed.before != changed.after).collect()
}

/// Normalises a library path, so that `$libdir/postgis-3` and `postgis-3.so` compare equal.
pub fn library_key(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.strip_suffix(".so").unwrap_or(name).to_string()
}

/// The libraries in the value of a setting such as `shared_preload_libraries`.
pub fn library_names(value: &str) -> impl Iterator<Item = String> + '_ {
    let names = value.split(',').map(|name| name.trim().trim_matches(['"', '\'']));
    names.filter(|name| !name.is_empty()).map(library_key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_is_read_as_postgres_does() {
        for text in ["200", " +200 ", "200.0", "2e2", "2E2", "0xC8", "0310", "199.5", "200.5"] {
            assert_eq!(count(text), Some(200), "{text}");
        }
        for text in ["", "-1", "09", "1e999", "200kB", "many"] {
            assert_eq!(count(text), None, "{text}");
        }
        let asked: Settings = [("max_connections".to_string(), "200.0".to_string())].into();
        assert_eq!(shared_with_standbys(&asked).next(), Some(("max_connections", 200)));
    }

    #[test]
    fn an_apply_delay_of_zero_is_none() {
        let of = |value: &str| Settings::from([("Recovery_Min_Apply_Delay".to_string(), value.to_string())]);
        assert_eq!(apply_delay(&of("1h")), Some("1h"));
        for zero in ["0", "0ms", "0 s", "0.0min"] {
            assert_eq!(apply_delay(&of(zero)), None, "{zero}");
        }
    }

    #[test]
    fn a_boolean_is_read_as_postgres_does() {
        for on in ["on", "ON", "true", "T", "yes", "y", "1"] {
            assert!(is_on(on), "{on}");
        }
        for off in ["", "o", "off", "false", "no", "0", "truest", "onn", "10"] {
            assert!(!is_on(off), "{off}");
        }
    }
}
