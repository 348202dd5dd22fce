//! The table `[hosts]`: how the members on some hosts differ from the others. A rule names a node, or a label that nodes have.

use crate::settings::Settings;
use crate::spec_values::memory::MemorySize;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

/// Begins the name of a rule for all nodes with a label.
pub const LABEL_PREFIX: &str = "label:";

/// By a node's name, or by `label:NAME`.
pub type HostRules = BTreeMap<String, HostRule>;

/// An absent key keeps the value of the spec, or of a rule for a label.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HostRule {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leads: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<i8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledges: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub serves_reads: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemorySize>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: Settings,
}

impl HostRule {
    /// The rule of a node: those of its labels in alphabetical order, then its own. A later rule wins, key by key.
    pub fn of(rules: &HostRules, node: &str, labels: &BTreeSet<String>) -> Self {
        let is_labelled = |name: &str| name.strip_prefix(LABEL_PREFIX).is_some_and(|label| labels.contains(label));
        let of_labels = rules.iter().filter(|(name, _)| is_labelled(name)).map(|(_, rule)| rule);
        of_labels.chain(rules.get(node)).fold(Self::default(), |mut all, rule| {
            overlay(&mut all.settings, &rule.settings);
            Self {
                leads: rule.leads.or(all.leads),
                priority: rule.priority.or(all.priority),
                acknowledges: rule.acknowledges.or(all.acknowledges),
                serves_reads: rule.serves_reads.or(all.serves_reads),
                memory: rule.memory.or(all.memory),
                settings: all.settings,
            }
        })
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn may_acknowledge(&self) -> bool {
        self.acknowledges != Some(false)
    }

    /// A leader is a copy of every commit, so a member that never acknowledges never leads either.
    pub fn may_lead(&self) -> bool {
        self.leads != Some(false) && self.may_acknowledge()
    }

    /// Whether the member's Postgres gets another configuration.
    pub fn is_tuned(&self) -> bool {
        self.memory.is_some() || !self.settings.is_empty()
    }

    /// Such as `never leads` and `work_mem = 64MB`.
    pub fn in_words(&self) -> Vec<String> {
        let roles = [
            (!self.may_lead(), "never leads"),
            (!self.may_acknowledge(), "never acknowledges"),
            (self.serves_reads == Some(false), "serves no reads"),
        ];
        let mut words = Vec::from_iter(roles.into_iter().filter(|role| role.0).map(|role| role.1.to_string()));
        words.extend(self.priority.map(|priority| format!("priority {priority}")));
        words.extend(self.memory.map(|memory| format!("memory {memory}")));
        words.extend(self.settings.iter().map(|(name, value)| format!("{name} = {value}")));
        words
    }
}

/// Postgres ignores the case of the names of settings.
pub(super) fn overlay(settings: &mut Settings, own: &Settings) {
    settings.retain(|name, _| !own.keys().any(|other| other.eq_ignore_ascii_case(name)));
    settings.extend(own.clone());
}

/// Each key that is set, such as `db3.leads` or `label:small.settings.work_mem`, with its value.
pub fn host_rule_keys(rules: &HostRules) -> BTreeMap<String, String> {
    let mut keys = BTreeMap::new();
    for (name, rule) in rules {
        let flag = |flag: Option<bool>| flag.map(|flag| flag.to_string());
        let plain = [
            ("leads", flag(rule.leads)),
            ("priority", rule.priority.map(|priority| priority.to_string())),
            ("acknowledges", flag(rule.acknowledges)),
            ("serves_reads", flag(rule.serves_reads)),
            ("memory", rule.memory.map(|memory| memory.to_string())),
        ];
        keys.extend(plain.into_iter().filter_map(|(key, value)| Some((format!("{name}.{key}"), value?))));
        keys.extend(rule.settings.iter().map(|(key, value)| (format!("{name}.settings.{key}"), value.clone())));
    }
    keys
}

/// Applies `NAME.KEY=VALUE`. The value `default` removes the key, and `NAME=none` the whole rule.
pub fn set_host_rule(rules: &mut HostRules, text: &str) -> Result<(), String> {
    fn read<T: FromStr>(value: Option<&str>, expected: &str) -> Result<Option<T>, String> {
        value.map(|value| value.parse().map_err(|_| format!("expected {expected}, or default"))).transpose()
    }
    let form = "expected NODE.KEY=VALUE, label:LABEL.KEY=VALUE or NODE=none, such as db3.leads=false";
    let (path, value) = text.split_once('=').ok_or(form)?;
    let Some((name, key)) = path.split_once('.') else {
        return match value {
            "none" => rules.remove(path).map(drop).ok_or_else(|| format!("the spec has no rule for {path}")),
            _ => Err(form.to_string()),
        };
    };
    let (mut rule, value) = (rules.get(name).cloned().unwrap_or_default(), Some(value).filter(|it| *it != "default"));
    let about = |why: String| format!("{path}: {why}");
    match (key, key.strip_prefix("settings.")) {
        ("leads", _) => rule.leads = read(value, "true or false").map_err(about)?,
        ("acknowledges", _) => rule.acknowledges = read(value, "true or false").map_err(about)?,
        ("serves_reads", _) => rule.serves_reads = read(value, "true or false").map_err(about)?,
        ("priority", _) => rule.priority = read(value, "a number from -128 to 127").map_err(about)?,
        ("memory", _) => {
            rule.memory = value.map(str::parse::<MemorySize>).transpose().map_err(|why| about(why.to_string()))?;
        }
        (_, Some(setting)) => {
            rule.settings.retain(|held, _| !held.eq_ignore_ascii_case(setting));
            rule.settings.extend(value.map(|value| (setting.to_string(), value.to_string())));
        }
        (_, None) => {
            return Err(about("expected leads, priority, acknowledges, serves_reads, memory or settings.NAME".into()));
        }
    }
    rules.insert(name.to_string(), rule);
    rules.retain(|_, rule| !rule.is_default());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(texts: &[&str]) -> Result<HostRules, String> {
        let mut rules = HostRules::new();
        texts.iter().try_for_each(|text| set_host_rule(&mut rules, text)).map(|()| rules)
    }

    #[test]
    fn a_nodes_own_rule_wins_over_its_labels_key_by_key() {
        let all = ["label:small.leads=false", "label:small.settings.JIT=off", "db3.settings.jit=on", "db3.priority=-1"];
        let (all, small) = (rules(&all).unwrap(), BTreeSet::from(["small".to_string()]));
        assert_eq!(HostRule::of(&all, "db3", &small).in_words(), ["never leads", "priority -1", "jit = on"]);
        assert_eq!(HostRule::of(&all, "db4", &small).in_words(), ["never leads", "JIT = off"]);
        assert!(HostRule::of(&all, "small", &BTreeSet::new()).is_default());
    }

    #[test]
    fn keys_and_rules_are_removed_and_bad_text_is_refused() {
        assert_eq!(rules(&["a.leads=false", "b.memory=2GB", "a.leads=default", "b=none"]), Ok(HostRules::new()));
        for (text, why) in [
            ("a.leads", "expected NODE.KEY=VALUE"),
            ("a=false", "expected NODE.KEY=VALUE"),
            ("a=none", "no rule for a"),
            ("a.leads=never", "a.leads: expected true or false"),
            ("a.priority=300", "-128 to 127"),
            ("a.memory=much", "a.memory: "),
            ("a.nofailover=true", "expected leads, priority"),
        ] {
            let error = rules(&[text]).unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
