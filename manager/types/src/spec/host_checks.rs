//! Applies the rules of `[hosts]` to a spec, and refuses those that a standby could not follow.

use super::error::SpecError;
use super::host_rules::{HostRule, HostRules, LABEL_PREFIX, overlay};
use super::keys::ClusterSpec;
use super::names::check_name;
use crate::settings::shared_with_standbys;
use crate::spec_values::memory::MemorySize;

const RULES_MAX: usize = 16;
const SETTINGS_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 256;

/// Settings that all members must share, besides those that Postgres itself compares with the primary's.
const SHARED: [(&str, &str); 11] = [
    ("track_commit_timestamp", "a standby takes the primary's value"),
    ("shared_preload_libraries", "any member may need the libraries to replay WAL or to lead"),
    ("session_preload_libraries", "the hosts' software is checked against the cluster's settings"),
    ("local_preload_libraries", "the hosts' software is checked against the cluster's settings"),
    ("max_slot_wal_keep_size", "every member keeps WAL for the others"),
    ("max_logical_replication_workers", "subscriptions must survive a change of leader"),
    ("default_transaction_read_only", "a change of leader would then stop or allow writes"),
    ("archive_command", "each leader continues the same archive"),
    ("scram_iterations", "passwords belong to the cluster"),
    ("cron.launch_active_jobs", "a copy of the cluster must be able to turn its jobs off"),
    ("recovery_min_apply_delay", "pgstead has no delayed standbys"),
];

impl ClusterSpec {
    /// The spec of a member with this rule.
    pub fn with_rule(&self, rule: &HostRule) -> Self {
        let mut spec = Self { memory: rule.memory.or(self.memory), hosts: HostRules::new(), ..self.clone() };
        overlay(&mut spec.settings, &rule.settings);
        spec
    }

    /// How many more unrestricted members the members with these rules need: one must lead, and `k` others must acknowledge.
    pub fn roles_lacking(&self, rules: &[HostRule]) -> usize {
        if self.hosts.is_empty() {
            return 0;
        }
        let copies = rules.iter().filter(|rule| rule.may_acknowledge()).count();
        (usize::from(self.needed()) + 1).saturating_sub(copies).max(usize::from(!rules.iter().any(HostRule::may_lead)))
    }

    /// The memory of the largest member that the spec allows.
    pub fn memory_max(&self) -> Option<MemorySize> {
        self.hosts.values().map(|rule| rule.memory).fold(self.memory, Option::max)
    }

    /// `check_spec` is the check of a whole spec.
    pub(super) fn check_hosts(&self, check_spec: fn(&Self) -> Result<(), SpecError>) -> Result<(), SpecError> {
        let refuse = |why: String| SpecError::OutOfBounds { key: "hosts", why };
        if self.hosts.len() > RULES_MAX {
            return Err(refuse(format!("there are too many rules; expected at most {RULES_MAX}. Use a label")));
        }
        for (name, rule) in &self.hosts {
            match name.strip_prefix(LABEL_PREFIX) {
                Some(label) => check_name("label", label)?,
                None => check_name("node name", name)?,
            }
            self.check_rule(rule).map_err(|why| refuse(format!("{name}: {why}")))?;
            check_spec(&self.with_rule(rule)).map_err(|why| refuse(format!("{name}: {why}")))?;
        }
        Ok(())
    }

    fn check_rule(&self, rule: &HostRule) -> Result<(), String> {
        if (rule.leads, rule.acknowledges) == (Some(true), Some(false)) {
            return Err("a member that never acknowledges never leads; remove leads = true".into());
        }
        if rule.memory.is_some() && (self.autoscale.memory.is_some() || self.is_in_vm()) {
            return Err("all members have the same memory with autoscale.memory, and in microVMs; remove memory".into());
        }
        if rule.settings.len() > SETTINGS_MAX || rule.settings.values().any(|value| value.len() > VALUE_BYTES_MAX) {
            return Err(format!("expected at most {SETTINGS_MAX} settings, of at most {VALUE_BYTES_MAX} bytes each"));
        }
        let floor = "Postgres stops a standby whose value is below the primary's";
        let floors = shared_with_standbys(&rule.settings).map(|(name, _)| (name, floor));
        let mut shared = floors.chain(SHARED);
        match shared.find(|(name, _)| rule.settings.keys().any(|own| own.eq_ignore_ascii_case(name))) {
            Some((name, why)) => Err(format!("{name} cannot differ between members: {why}")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::host_rules::set_host_rule;
    use super::*;

    fn spec(texts: &[&str]) -> ClusterSpec {
        let mut spec = ClusterSpec { memory: "8GB".parse().ok(), ..ClusterSpec::named("app") };
        texts.iter().for_each(|text| set_host_rule(&mut spec.hosts, text).unwrap());
        spec
    }

    #[test]
    fn a_members_settings_follow_from_its_own_memory() {
        let spec = spec(&["db3.memory=1GB", "db3.settings.work_mem=64MB"]);
        spec.check().unwrap();
        let own = spec.with_rule(&spec.hosts["db3"]).effective_settings();
        assert_eq!((own["shared_buffers"].as_str(), own["work_mem"].as_str()), ("256MB", "64MB"));
        assert_eq!(spec.effective_settings()["shared_buffers"], "2048MB");
    }

    #[test]
    fn what_members_must_share_is_refused_by_name() {
        for (texts, why) in [
            (&["db3.settings.MAX_connections=50"][..], "db3: max_connections cannot differ"),
            (&["db3.settings.recovery_min_apply_delay=1h"], "recovery_min_apply_delay cannot differ"),
            (&["db3.settings.fsync=off"], "fsync"),
            (&["db3.settings.max_wal_senders=2"], "max_wal_senders"),
            (&["db3.leads=true", "db3.acknowledges=false"], "never leads"),
            (&["zone:a.leads=false"], "node name"),
            (&["label:A.leads=false"], "label"),
        ] {
            let error = spec(texts).check().unwrap_err().to_string();
            assert!(error.contains(why), "{texts:?}: {error}");
        }
    }
}
