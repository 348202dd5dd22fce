//! Records a change of a running cluster's spec. The controller then applies the change, and the operation ends when the cluster matches.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::ids::OperationId;
use crate::record::refusal::conflict;
use crate::record::state::cluster::ClusterRecord;
use crate::record::{MemberRecord, OPERATOR, OperationKind, Refusal};
use crate::secret::Secret;
use crate::spec::keys::{Key, MayChange, names_of_keys};
use crate::spec::{Cascade, ClusterSpec};
use crate::spec_values::size::VolumeSize;
use crate::text::shortened;
use std::collections::{BTreeMap, BTreeSet};

impl ClusterRecord {
    /// Stores the new spec. With `added`, the number of members may change, and `added` lists the new members.
    pub(crate) fn update_spec(
        &mut self,
        operation: OperationId,
        spec: &ClusterSpec,
        added: Option<&[MemberRecord]>,
        consumer_password: Option<&Secret>,
        outcome: &mut Outcome,
    ) -> Result<(), Refusal> {
        self.check_active()?;
        spec.check().map_err(|error| conflict(error.to_string()))?;
        if spec.gateway.own_ports != self.spec.gateway.own_ports {
            return Err(conflict("gateway.own_ports is fixed when a cluster is created; keep its value"));
        }
        let is_refused = |key: &&Key| key.may_change != MayChange::Always || (key.name == "members" && added.is_none());
        if let Some(key) = spec.changed_keys(&self.spec).into_iter().find(is_refused) {
            return Err(conflict(format!(
                "{} cannot change in this way; only {} of a running cluster can change; settings are changed separately, \
                 and everything else was fixed when it was made",
                key.name,
                Vec::from_iter(names_of_keys(MayChange::Always)).join(", ")
            )));
        }
        if *spec == self.spec {
            return Err(conflict("the cluster's spec already matches what is asked for; nothing was changed"));
        }
        if let Some(added) = added {
            self.change_members(spec.members, added, outcome)?;
        }
        self.supersede_update(operation, outcome);
        let moves = spec.members != self.spec.members;
        let consumers = spec.logical_replication || self.spec.logical_replication;
        let text = |spec: &ClusterSpec| {
            let members = if moves { format!("members = {}, ", spec.members) } else { String::new() };
            let members = if spec.warm > 0 { format!("{members}warm = {}, ", spec.warm) } else { members };
            let (needed, durability, budget) = (spec.needed(), spec.durability, spec.slot_wal_budget);
            let cascade = match spec.cascade {
                Cascade::None => String::new(),
                Cascade::Zone => ", cascade = zone".to_string(),
            };
            // Mention logical replication only if it is used, so that older voters produce the same event text.
            let logical = match consumers {
                true => format!(", logical_replication = {}", spec.logical_replication),
                false => String::new(),
            };
            let asked = format!("sync_replicas = {needed}, durability = {durability}, slot_wal_budget = {budget}");
            let size = |name: &str, size: Option<VolumeSize>| {
                size.map_or_else(String::new, |size| format!(", {name} = {size}"))
            };
            let growth = match spec.volume_growth.is_default() {
                true => String::new(),
                false => format!(", volume_growth = {}", spec.volume_growth),
            };
            let sizes = [
                size("volume_size", spec.volume_size),
                size("volume_limit", spec.volume_limit),
                growth,
                size("wal_volume_size", spec.wal_volume_size),
            ]
            .concat();
            let snapshots =
                if spec.snapshots.is_off() { String::new() } else { format!(", snapshots = {}", spec.snapshots) };
            let replaced = match spec.replace_after.is_default() {
                true => String::new(),
                false => format!(", replace_after = {}", spec.replace_after),
            };
            let replaced = match spec.sleep_after.is_off() {
                true => replaced,
                false => format!("{replaced}, sleep_after = {}", spec.sleep_after),
            };
            let placed = placed(spec);
            let limited = match spec.io_limits.is_none() {
                true => String::new(),
                false => format!(", io_limits: {}", spec.io_limits),
            };
            let backups = if spec.names_backups() { format!(", {}", spec.backups_as_stored()) } else { String::new() };
            format!("{members}{asked}{cascade}{logical}{sizes}{snapshots}{replaced}{placed}{limited}{backups}")
        };
        let held = &self.spec;
        let same_tables = (&spec.clients, &spec.tls, &spec.gateway) == (&held.clients, &held.tls, &held.gateway)
            && (spec.autoscale, &spec.egress) == (held.autoscale, &held.egress);
        let newer_keys = Vec::from_iter(spec.changed_keys(held).into_iter().filter(|key| key.since >= OPERATOR));
        let same_tables = same_tables && newer_keys.is_empty();
        let is_moved = spec.project != held.project;
        if is_moved {
            let (from, to) = (held.project_name(), spec.project_name());
            outcome
                .event(EventKind::ProjectChanged, format!("cluster {} moved from project {from} to {to}", spec.name));
        }
        if (same_tables && !is_moved) || text(spec) != text(&self.spec) {
            outcome.event(EventKind::SpecChanged, format!("asked for: {}; before: {}", text(spec), text(&self.spec)));
        }
        for key in newer_keys {
            let [old, new] = [held, spec].map(|spec| match &serde_json::json!(spec)[key.name] {
                serde_json::Value::Null => "the default".to_string(),
                value => shortened(&value.to_string()),
            });
            outcome.event(EventKind::SpecChanged, format!("{} = {new} (was {old})", key.name));
        }
        note_access(&self.spec, spec, outcome);
        note_keys("autoscale", &self.spec.autoscale.in_words(), &spec.autoscale.in_words(), outcome);
        note_keys("gateway", &self.spec.gateway.in_words(), &spec.gateway.in_words(), outcome);
        if spec.logical_replication != self.spec.logical_replication {
            // The old consumer password is discarded and never becomes valid again.
            self.secrets.consumer_password = consumer_password.filter(|_| spec.logical_replication).cloned();
        }
        self.spec = spec.clone();
        self.update_degraded();
        Ok(())
    }

    /// Starts the operation that waits for the cluster to match its spec, and fails an earlier such operation.
    /// From the format version [`OPERATOR`] on, `joined_updates.rs` lets that one go on.
    pub(crate) fn supersede_update(&mut self, operation: OperationId, outcome: &mut Outcome) {
        if let Some(older) = self.updating.replace(operation) {
            outcome.end = Some((older, Some("another change of the spec has taken its place".to_string())));
        }
        outcome.start = Some((operation, OperationKind::UpdateCluster));
    }
}

/// Records an event for each changed key of `[clients]` and `[tls]`, and for `egress`.
fn note_access(before: &ClusterSpec, after: &ClusterSpec, outcome: &mut Outcome) {
    let (old, new) = (before.clients.in_words(), after.clients.in_words());
    for key in ["allow", "methods", "client_ca", "ldap"] {
        if old.get(key) != new.get(key) {
            let [old, new] =
                [&old, &new].map(|keys| keys.get(key).map_or_else(|| "not set".to_string(), |text| shortened(text)));
            outcome.event(EventKind::ClientsChanged, format!("clients.{key}: {new} (was: {old})"));
        }
    }
    if before.egress != after.egress {
        let listed = |spec: &ClusterSpec| Vec::from_iter(spec.egress.iter().map(ToString::to_string)).join(", ");
        let [old, new] = [before, after].map(|spec| shortened(&listed(spec)));
        outcome.event(EventKind::SpecChanged, format!("egress: [{new}] (was: [{old}])"));
    }
    if before.tls != after.tls {
        let [old, new] = [before, after].map(|spec| shortened(&spec.tls.names.join(", ")));
        outcome.event(EventKind::SpecChanged, format!("tls.names: [{new}] (was: [{old}])"));
    }
}

/// Records one event for the changed keys of a table. A key that is absent has its default.
pub(super) fn note_keys(
    table: &str,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
    outcome: &mut Outcome,
) {
    let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let said = keys.into_iter().filter(|key| before.get(*key) != after.get(*key)).map(|key| {
        let [old, new] =
            [before, after].map(|keys| keys.get(key).map_or_else(|| "the default".to_string(), |text| shortened(text)));
        format!("{table}.{key} = {new} (was {old})")
    });
    let said: Vec<String> = said.collect();
    if !said.is_empty() {
        outcome.event(EventKind::SpecChanged, said.join(", "));
    }
}

/// The placement options for an event's text. Defaults are left out, so that older voters produce the same text.
fn placed(spec: &ClusterSpec) -> String {
    let regions: Vec<&str> = spec.regions.iter().map(String::as_str).collect();
    let regions = if regions.is_empty() { String::new() } else { format!(", regions = {}", regions.join(" ")) };
    let zones = spec.zones_min.map_or_else(String::new, |zones| format!(", zones_min = {zones}"));
    let class = spec.storage_class.as_ref().map_or_else(String::new, |class| format!(", storage_class = {class}"));
    let weights = match spec.placement_weights.is_default() {
        true => String::new(),
        false => format!(", placement_weights = {}", spec.placement_weights),
    };
    let survive = if spec.survive.is_host() { String::new() } else { format!(", survive = {}", spec.survive) };
    let list = |key: &str, text: String| if text.is_empty() { text } else { format!(", {key} = {text}") };
    let home = list("leader_regions", spec.leader_regions.join(",")) + &list("members_in", spec.members_in_as_text());
    let resources = spec.resources_in_words().iter().fold(String::new(), |all, key| all + ", " + key);
    let switches = spec.switches_in_words().iter().fold(String::new(), |all, key| all + ", " + key);
    format!("{survive}{regions}{home}{zones}{class}{weights}{resources}{switches}")
}
