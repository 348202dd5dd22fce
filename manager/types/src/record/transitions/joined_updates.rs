//! Lets a running change of the spec end together with a later one, unless that changes one of its keys again.
//! This needs the format version [`crate::record::OPERATOR`].

use super::outcome::Outcome;
use crate::ids::OperationId;
use crate::record::OperationKind;
use crate::record::state::cluster::ClusterRecord;
use crate::spec::ClusterSpec;
use crate::text::shortened;
use serde_json::Value;
use std::collections::BTreeMap;

/// The spec's values by name. Each key of a table has its own, such as `settings.work_mem`.
fn values_of(spec: &ClusterSpec) -> BTreeMap<String, String> {
    let (spec, mut all) = (serde_json::json!(spec), BTreeMap::new());
    for (name, value) in spec.as_object().into_iter().flatten() {
        match value {
            Value::Object(table) => {
                all.extend(table.iter().map(|(key, value)| (format!("{name}.{key}"), value.to_string())));
            }
            plain => _ = all.insert(name.clone(), plain.to_string()),
        }
    }
    all
}

impl ClusterRecord {
    /// Call this after each change of the cluster. `before` is the spec before it.
    pub(super) fn join_updates(&mut self, before: &ClusterSpec, outcome: &mut Outcome) {
        let updates = &mut self.planned.updates;
        if self.lifecycle.is_deleting() {
            let ended = std::mem::take(updates).into_iter();
            outcome.also_end.extend(ended.map(|(id, _)| (id, Some("the cluster is being deleted".to_string()))));
            return;
        }
        let Some((operation, OperationKind::UpdateCluster)) = outcome.start else { return };
        if self.updating != Some(operation) {
            return;
        }
        let (old, new) = (values_of(before), values_of(&self.spec));
        let names = new.keys().chain(old.keys().filter(|name| !new.contains_key(*name)));
        let keys = Vec::from_iter(names.filter(|name| old.get(*name) != new.get(*name)).cloned());
        // This takes back the failure from `supersede_update`.
        outcome.end.take_if(|(ended, _)| updates.last().is_some_and(|(last, _)| *last == *ended));
        updates.retain(|(earlier, own)| {
            let Some(key) = own.iter().find(|key| keys.contains(*key)) else { return true };
            let why = format!("another change of the spec has taken its place for {}", shortened(key));
            outcome.also_end.push((*earlier, Some(why)));
            false
        });
        updates.push((operation, keys));
    }

    /// Forgets an operation that has ended. If it was the latest update, this returns the earlier ones, which end with it.
    /// One that has asked for a restart ends with that restart instead.
    pub(super) fn take_updates_ending_with(&mut self, ended: OperationId) -> Vec<OperationId> {
        let was_latest = self.planned.updates.last().is_some_and(|(last, _)| *last == ended);
        self.planned.updates.retain(|(id, _)| *id != ended);
        if !was_latest {
            return Vec::new();
        }
        let restarts = [self.restart.as_ref().map(|restart| restart.operation), self.planned.restart];
        let earlier = std::mem::take(&mut self.planned.updates).into_iter().map(|(id, _)| id);
        earlier.filter(|id| !restarts.contains(&Some(*id))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::{APP, change, confirmed};
    use crate::record::{ClusterChange, Command, OPERATOR, OperationState, Record};
    use crate::settings::RestartWhen;
    use crate::time::WallTime;

    fn set(record: &mut Record, operation: u128, name: &str, restart: Option<RestartWhen>) {
        let mut spec = Box::new(record.clusters[&APP].spec.clone());
        spec.settings.insert(name.to_string(), format!("{operation}MB"));
        let (operation, passwords) = (OperationId::from_u128(operation), BTreeMap::new());
        let asked =
            ClusterChange::ChangeSettings { operation, spec, added: None, consumer_password: None, restart, passwords };
        change(record, asked).unwrap();
    }

    fn end(record: &mut Record, operation: u128, failure: Option<&str>) {
        let (operation, failure) = (OperationId::from_u128(operation), failure.map(String::from));
        record.apply(&Command::EndOperation { at: WallTime(0), operation, failure }).unwrap();
    }

    /// The state of operation 81.
    fn first(record: &Record) -> &str {
        match &record.operations[&OperationId::from_u128(81)].state {
            OperationState::Running => "running",
            OperationState::Succeeded { .. } => "succeeded",
            OperationState::Failed { why, .. } => why,
        }
    }

    fn two_updates(form: u32, restart: Option<RestartWhen>) -> Record {
        let mut record = Record { form, ..confirmed() };
        set(&mut record, 81, "work_mem", restart);
        set(&mut record, 82, "temp_buffers", None);
        record
    }

    #[test]
    fn an_update_ends_with_a_later_one_while_its_keys_hold_but_not_in_an_older_format() {
        assert_eq!(first(&two_updates(OPERATOR - 1, None)), "another change of the spec has taken its place");
        let running = two_updates(OPERATOR, None);
        assert_eq!(first(&running), "running");
        for (failure, expected) in
            [(None, "succeeded"), (Some("no"), "it waited for a later change of the spec, which failed: no")]
        {
            let mut record = running.clone();
            end(&mut record, 82, failure);
            assert_eq!(first(&record), expected);
            assert!(record.clusters[&APP].planned.updates.is_empty());
        }
        let mut record = running.clone();
        set(&mut record, 83, "work_mem", None);
        assert_eq!(first(&record), "another change of the spec has taken its place for settings.work_mem");
        assert_eq!(record.operations[&OperationId::from_u128(82)].state, OperationState::Running);
        let mut record = running;
        change(&mut record, ClusterChange::RequestDelete { operation: OperationId::from_u128(83) }).unwrap();
        assert_eq!(first(&record), "the cluster is being deleted");
    }

    #[test]
    fn an_earlier_update_still_waits_for_its_own_restart() {
        let mut record = two_updates(OPERATOR, Some(RestartWhen::Now));
        end(&mut record, 82, None);
        assert_eq!(first(&record), "running");
        change(&mut record, ClusterChange::EndRestart { failure: None }).unwrap();
        assert_eq!(first(&record), "succeeded");
    }
}
