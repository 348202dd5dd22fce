//! The rules of the format version [`RIGHTS`]. Who may connect, and where backups go, belong to a cluster's name. They stay with the name
//! when another cluster takes it, and events say how they have changed.

use super::outcome::Outcome;
use super::update_spec::note_keys;
use crate::access::retries::request_sha256;
use crate::access::tokens::Scope;
use crate::record::{ClusterRecord, RIGHTS, Record, Refusal};
use crate::secret::Secret;
use crate::spec::ClusterSpec;
use crate::time::WallTime;
use serde::Serialize;
use std::collections::BTreeMap;

impl Record {
    /// Whether the record has applied an entry of the format version [`RIGHTS`]. A node of an older build cannot follow it any more.
    pub fn knows_rights(&self) -> bool {
        self.form >= RIGHTS
    }

    pub(super) fn begin_rights(&mut self, at: WallTime) -> Result<(), Refusal> {
        self.begin_runtimes(at)?;
        self.form = self.form.max(RIGHTS);
        Ok(())
    }

    /// Adds an event with each role and database of the spec that has changed, as it was and as it is.
    pub(super) fn note_rights(&mut self, at: WallTime, before: &ClusterRecord) {
        let Some(after) = self.clusters.get(&before.id).filter(|_| self.knows_rights()) else { return };
        let (old, new) = (&before.spec, &after.spec);
        let mut outcome = Outcome::default();
        if (&old.roles, &old.databases) != (&new.roles, &new.databases) {
            note_keys("roles", &options(&old.roles), &options(&new.roles), &mut outcome);
            note_keys("databases", &options(&old.databases), &options(&new.databases), &mut outcome);
        }
        for (_, message) in outcome.into_events() {
            self.note(at, "objects_changed", message, Some(before.id), None);
        }
    }

    /// The words that follow a token's role in an event.
    pub(super) fn scope_in_words(&self, scope: &Scope) -> String {
        match scope {
            _ if !self.knows_rights() => String::new(),
            Scope::Deployment => " for the deployment".to_string(),
            Scope::Project { name, .. } => format!(" for project {name}"),
            Scope::Cluster { ids } => {
                let names = ids.iter().filter_map(|id| self.clusters.get(id)).map(|held| held.spec.name.as_str());
                format!(" for cluster {}", Vec::from_iter(names).join(", "))
            }
        }
    }
}

/// Each option of each object, under a key such as `reporter.member_of`. The limits at the gateways have an event of their own.
fn options(objects: &BTreeMap<String, impl Serialize>) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for (name, object) in objects {
        let rights =
            keys_of(object).into_iter().filter(|(key, _)| !key.starts_with("pool") && key != "transactions_per_second");
        all.extend(rights.map(|(key, value)| (format!("{name}.{key}"), value.to_string())));
    }
    all
}

fn keys_of(table: &impl Serialize) -> serde_json::Map<String, serde_json::Value> {
    if let Ok(serde_json::Value::Object(keys)) = serde_json::to_value(table) { keys } else { serde_json::Map::new() }
}

impl ClusterRecord {
    /// Takes everything that belongs to the name from the cluster that has had it. In a rollback or an upgrade, both are equal already.
    /// In an undo, this cluster has the spec from before.
    pub(super) fn take_rights_of(&mut self, other: &Self) -> Result<(), Refusal> {
        let ClusterSpec {
            clients, tls, egress, roles, repositories, backups, recovery_window, drills, build_from, ..
        } = other.spec.clone();
        self.spec = ClusterSpec {
            clients,
            tls,
            roles,
            repositories,
            backups,
            recovery_window,
            drills,
            build_from,
            // Only an isolated cluster can have the key.
            egress: if self.spec.runtime == other.spec.runtime { egress } else { self.spec.egress.clone() },
            ..self.spec.clone()
        };
        self.spec.gateway.forward_writes = other.spec.gateway.forward_writes;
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
