//! Keeps the members' rules in step with `[hosts]` and the nodes' labels, and refuses rules that leave no leader or too few standbys.

use crate::ids::NodeId;
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::differing::ProvenRules;
use crate::record::state::pending_requests::Unproven;
use crate::spec::{HostRule, HostRules, LABEL_PREFIX};
use std::collections::BTreeMap;

/// Whether any key has another memory or other settings.
fn is_retuned<K: Ord>(before: &BTreeMap<K, HostRule>, after: &BTreeMap<K, HostRule>) -> bool {
    let [before, after] = [before, after].map(|rules| {
        let tuned = rules.iter().filter(|(_, rule)| rule.is_tuned());
        Vec::from_iter(tuned.map(|(key, rule)| (key, rule.memory, &rule.settings)))
    });
    before != after
}

impl ClusterRecord {
    /// Takes the new rules of a change of settings. Returns the former ones.
    pub(super) fn replace_host_rules(&mut self, hosts: &HostRules) -> HostRules {
        let before = std::mem::replace(&mut self.spec.hosts, hosts.clone());
        if is_retuned(&before, hosts) {
            self.await_proof(ProvenRules { hosts: before.clone(), members: self.differing.members.clone() });
        }
        before
    }

    /// Call it before the spec's own settings and memory change.
    fn await_proof(&mut self, proven: ProvenRules) {
        self.differing.before.get_or_insert(proven);
        let (before, memory, revision) = (self.spec.settings.clone(), self.spec.memory, self.revision + 1);
        self.unproven
            .get_or_insert(Unproven { before, memory, tuning: self.spec.tuning, revision, environment: None })
            .revision = revision;
    }

    /// Restores the rules' memory and settings. Who leads, acknowledges and serves reads stays as it was asked for.
    pub(super) fn revert_host_rules(&mut self) {
        let Some(ProvenRules { hosts: proven, .. }) = self.differing.before.take() else { return };
        let hosts = &mut self.spec.hosts;
        hosts.values_mut().for_each(|rule| (rule.memory, rule.settings) = Default::default());
        for (name, proven) in proven {
            let rule = hosts.entry(name).or_default();
            (rule.memory, rule.settings) = (proven.memory, proven.settings);
        }
        hosts.retain(|_, rule| !rule.is_default());
    }
}

impl Record {
    /// Call it after every change of a cluster's spec or members.
    pub(super) fn resolve_host_rules(&self, cluster: &mut ClusterRecord) {
        cluster.differing.members.clear();
        if cluster.unproven.is_none() {
            cluster.differing.before = None;
        }
        for member in cluster.members.values().filter(|_| !cluster.spec.hosts.is_empty()) {
            let rule = self.nodes.get(&member.node).map(|node| node.rule_in(&cluster.spec));
            cluster.differing.members.extend(rule.filter(|rule| !rule.is_default()).map(|rule| (member.id, rule)));
        }
    }

    /// A renamed node takes its rules along, unless a cluster has a rule for the new name.
    pub(super) fn rename_host_rules(&mut self, former: &str, name: &str) {
        if former == name {
            return;
        }
        let ruled = self.clusters.values().filter(|cluster| !cluster.spec.hosts.contains_key(name));
        for mut cluster in Vec::from_iter(ruled.filter(|cluster| cluster.spec.hosts.contains_key(former)).cloned()) {
            let proven = cluster.differing.before.as_mut().map(|before| &mut before.hosts);
            for rules in proven.into_iter().chain([&mut cluster.spec.hosts]) {
                if let Some(rule) = rules.remove(former) {
                    rules.insert(name.to_string(), rule);
                }
            }
            cluster.revision += 1;
            self.clusters.insert(cluster.id, cluster);
        }
    }

    /// Follows a change of the node's name or labels.
    pub(super) fn resolve_host_rules_on(&mut self, node: NodeId) {
        let ruled = self.clusters_on(node).filter(|(cluster, _)| !cluster.spec.hosts.is_empty());
        for mut cluster in Vec::from_iter(ruled.map(|(cluster, _)| cluster.clone())) {
            let members = cluster.differing.members.clone();
            self.resolve_host_rules(&mut cluster);
            if members == cluster.differing.members {
                continue;
            }
            if is_retuned(&members, &cluster.differing.members) {
                cluster.await_proof(ProvenRules { hosts: cluster.spec.hosts.clone(), members });
            }
            cluster.revision += 1;
            self.clusters.insert(cluster.id, cluster);
        }
    }

    /// Judges a new or changed spec. A cluster whose rules are suspended may change in any way that is no worse.
    pub(super) fn check_host_rules(
        &self,
        before: Option<&ClusterRecord>,
        cluster: &ClusterRecord,
    ) -> Result<(), Refusal> {
        let spec = &cluster.spec;
        if spec.hosts.is_empty() || before.is_some_and(|before| before.spec == *spec) {
            return Ok(());
        }
        let is_new = |name: &&String| before.is_none_or(|before| !before.spec.hosts.contains_key(*name));
        let mut nodes = spec.hosts.keys().filter(is_new).filter(|name| !name.starts_with(LABEL_PREFIX));
        if let Some(name) = nodes.find(|name| self.node_named(name).is_none()) {
            let member = cluster.members.values().find(|member| member.name == *name);
            let expected = match member.and_then(|member| self.nodes.get(&member.node)) {
                Some(host) => format!("a rule names a host, and that member is on {}", host.name),
                None => format!("expected a name from `pgstead node list`, or {LABEL_PREFIX}{name}"),
            };
            return Err(conflict(format!("hosts: there is no node {name}; {expected}")));
        }
        let lacking = |cluster: &ClusterRecord| cluster.roles_lacking(&mut cluster.lasting_members().map(|one| one.id));
        if lacking(cluster) <= before.map_or(0, lacking) {
            return Ok(());
        }
        let copies = cluster.lasting_members().filter(|one| cluster.rule_of(one.id).may_acknowledge()).count();
        Err(conflict(match cluster.lasting_members().any(|one| cluster.rule_of(one.id).may_lead()) {
            false => "hosts: no member could lead; remove leads = false and acknowledges = false from the rule of one"
                .to_string(),
            true => format!(
                "hosts: a commit needs {}, but only {} would; add a member, lower sync_replicas, or \
                 remove acknowledges = false",
                crate::text::counted(spec.needed(), "standby that acknowledges", "standbys that acknowledge"),
                copies - 1
            ),
        }))
    }
}
