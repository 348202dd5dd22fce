//! The rules of the format version [`RIGHTS`]. Who may connect, and where backups go, belong to a cluster's name. They stay with the name
//! when another cluster takes it, and events say how they have changed.

use crate::access::changed_value::ChangedValue;
use crate::access::retries::request_sha256;
use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::record::event_data::EventData;
use crate::record::{ClusterRecord, RIGHTS, Record, Refusal};
use crate::secret::Secret;
use crate::spec::ClusterSpec;
use crate::time::WallTime;
use serde::Serialize;
use std::collections::BTreeMap;

impl Record {
    /// Adds an event with each role and database of the spec that has changed, as it was and as it is.
    pub(super) fn note_rights(&mut self, at: WallTime, before: &ClusterRecord) {
        let Some(after) = self.clusters.get(&before.id).filter(|_| self.has_format(RIGHTS)) else { return };
        let (old, new) = (&before.spec, &after.spec);
        if (&old.roles, &old.databases) != (&new.roles, &new.databases) {
            let mut changes = ChangedValue::between("roles", &options(&old.roles), &options(&new.roles));
            changes.extend(ChangedValue::between("databases", &options(&old.databases), &options(&new.databases)));
            self.note_granted(at, before.id, changes);
        }
    }

    pub(super) fn note_granted(&mut self, at: WallTime, cluster: ClusterId, changes: Vec<ChangedValue>) {
        if !changes.is_empty() {
            let message = Vec::from_iter(changes.iter().map(ChangedValue::to_string)).join(", ");
            let data = EventData { changes, ..EventData::default() };
            self.note_with(at, EventKind::ObjectsChanged, message, Some(cluster), None, data);
        }
    }
}

/// Each option of each object, under a key such as `reporter.member_of`. The limits at the gateways have an event of their own.
fn options(objects: &BTreeMap<String, impl Serialize>) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for (name, object) in objects {
        let rights =
            keys_of(object).into_iter().filter(|(key, _)| !key.starts_with("pool") && key != "transactions_per_second");
        for (key, value) in rights {
            all.insert(format!("{name}.{key}"), value.as_str().map_or_else(|| value.to_string(), str::to_string));
        }
    }
    all
}

fn keys_of(table: &impl Serialize) -> serde_json::Map<String, serde_json::Value> {
    if let Ok(serde_json::Value::Object(keys)) = serde_json::to_value(table) { keys } else { serde_json::Map::new() }
}

/// Takes everything that belongs to the name from the cluster that has had it. In a rollback or an upgrade, both are equal already.
/// In an undo, `own` is the spec from before.
pub(super) fn with_rights_of(own: ClusterSpec, other: &ClusterSpec) -> ClusterSpec {
    let ClusterSpec { clients, tls, egress, roles, repositories, backups, recovery_window, drills, build_from, .. } =
        other.clone();
    // Only an isolated cluster can have the key.
    let egress = if own.runtime == other.runtime { egress } else { own.egress.clone() };
    let mut spec =
        ClusterSpec { clients, tls, egress, roles, repositories, backups, recovery_window, drills, build_from, ..own };
    // An undo must not end the audit. A microVM cannot have the table.
    if !spec.is_in_vm() {
        spec.log.clone_from(&other.log);
    }
    spec.gateway.forward_writes = other.gateway.forward_writes;
    spec
}

impl ClusterRecord {
    /// Gives a new password to each role that the other cluster has dropped.
    pub(super) fn lock_out_roles_dropped_by(&mut self, other: &Self) -> Result<(), Refusal> {
        let dropped = self.secrets.roles.known.keys().filter(|role| other.password(role).is_none());
        for role in Vec::from_iter(dropped.cloned()) {
            // Every voter must choose the same password, and the role's former users must not be able to guess it.
            let key = &other.secrets;
            let parts = [key.ca_key_pem.expose(), key.owner_password.expose(), &role, &other.revision.to_string()];
            self.set_password(&role, &Secret::new(request_sha256(&parts.map(str::as_bytes))), false)?;
        }
        Ok(())
    }

    /// The keys of the spec in which the clusters differ, apart from those that every swap changes.
    pub(super) fn keys_differing_from(&self, other: &Self) -> Vec<String> {
        let (own, others) = (keys_of(&self.spec), keys_of(&other.spec));
        let all = own.keys().chain(others.keys().filter(|key| !own.contains_key(*key)));
        let differs = |key: &&String| own.get(*key) != others.get(*key);
        all.filter(differs)
            .filter(|key| !["name", "snapshots", "postgres", "image"].contains(&key.as_str()))
            .cloned()
            .collect()
    }
}
