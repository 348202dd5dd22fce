//! Tracks whether the leader has created the recorded roles, databases and passwords, and reports those that Postgres refused.

use crate::observed::{Connection, Observed};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::objects::{HOST_ACCESS_ROLES, ObjectsSeen};
use pgstead_types::record::{ClusterChange, ClusterRecord, SAFEGUARDS};
use pgstead_types::{Finding, FindingCode, MemberId};

/// The leader's report about roles and databases, if it is based on the current revision of the record.
fn seen<'a>(
    cluster: &ClusterRecord,
    observed: &'a Observed,
    policy: &Policy,
    leader: MemberId,
) -> Option<&'a ObjectsSeen> {
    let objects = observed.fresh(cluster, leader, policy)?.objects.as_ref()?;
    (objects.revision >= cluster.revision).then_some(objects)
}

/// Records that new passwords are in effect or that objects were recreated. Reports roles and databases that differ from the record.
pub(crate) fn plan(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, leader: MemberId) -> Plan {
    let Some(seen) = seen(cluster, observed, policy, leader) else { return Plan::default() };
    if !cluster.secrets.roles.waiting.is_empty() {
        return Plan::change(ClusterChange::SettlePasswords);
    }
    let mut connected = observed.nodes.values().filter(|node| node.connection == Connection::Open);
    if !seen.recreated.is_empty() && connected.all(|node| node.report.record_form >= SAFEGUARDS) {
        return Plan::change(ClusterChange::NoteRecreated { objects: seen.recreated.iter().cloned().collect() });
    }
    let mut plan = Plan::default();
    let name = &cluster.spec.name;
    if !seen.refused.is_empty() {
        let text = format!("Postgres refuses what the spec asks for: {}", seen.refused.join("; "));
        plan.findings.push(Finding::warning(FindingCode::ObjectsRefused, text).on_cluster(cluster.id));
    }
    // While a cluster is changing over, some of its members may still be outside a container.
    let is_confined = cluster.spec.is_isolated() && cluster.previous_environment().is_none();
    if !seen.host_access.is_empty() && !is_confined {
        let text = format!(
            "these roles can log in over the network and act as Postgres' OS user, and so reach all other clusters on the same \
             hosts: {}. Each is a superuser, or a member of one or of {}",
            Vec::from_iter(seen.host_access.iter().map(String::as_str)).join(", "),
            HOST_ACCESS_ROLES.join(", ")
        );
        plan.findings.push(Finding::warning(FindingCode::RoleReachesHost, text).on_cluster(cluster.id));
    }
    for role in &seen.other_passwords {
        let text = format!(
            "the password of role {role} was changed with SQL, so `pgstead cluster connection` prints an old one. \
             `pgstead cluster password {name} --role {} --take-over` records the current password; `--rotate` \
             generates a new one",
            pgstead_types::text::shell_word(role)
        );
        plan.findings.push(Finding::warning(FindingCode::PasswordChangedBySql, text).on_cluster(cluster.id));
    }
    plan
}

/// Whether the spec's roles and databases exist. The error has Postgres' refusals. `None` until the leader has reported.
pub(crate) fn are_created(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> Option<Result<(), String>> {
    if cluster.spec.roles.is_empty() && cluster.spec.databases.is_empty() && cluster.spec.clients.methods.is_empty() {
        return Some(Ok(()));
    }
    let seen = seen(cluster, observed, policy, leader)?;
    Some(match seen.refused.is_empty() {
        true => Ok(()),
        false => Err(format!("Postgres refuses what the spec asks for: {}", seen.refused.join("; "))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, lag, world};
    use pgstead_types::OperationId;
    use pgstead_types::objects::RoleSpec;

    const OPERATION: OperationId = OperationId::from_u128(9);

    /// A cluster whose spec asks for a Postgres role. `said` is the leader's report on roles and databases for the current revision.
    fn asked(said: Option<ObjectsSeen>) -> World {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).recorded(|record| {
            record.spec.roles.insert("reporter".to_string(), RoleSpec::default());
            record.updating = Some(OPERATION);
        });
        let revision = world.record.revision;
        let said = said.map(|said| ObjectsSeen { revision, ..said });
        world.report("a", |report| report.objects = said)
    }

    #[test]
    fn a_change_of_the_spec_ends_when_its_roles_exist_and_fails_if_postgres_refuses() {
        assert_eq!(asked(None).decide().ended, None);
        assert_eq!(asked(Some(ObjectsSeen::default())).decide().ended, Some((OPERATION, None)));
        let refused = vec!["role reporter: no such role as x".to_string()];
        let plan = asked(Some(ObjectsSeen { refused, ..ObjectsSeen::default() })).decide();
        assert!(plan.findings.iter().any(|finding| finding.code == "objects_refused"), "{:?}", plan.findings);
        let (ended, why) = plan.ended.unwrap();
        assert_eq!(ended, OPERATION);
        assert!(why.unwrap().contains("no such role as x"));
    }

    #[test]
    fn a_recreated_object_is_recorded_once_every_host_knows_that_entry() {
        let recreated = ["role reporter".to_string()].into();
        let mut world = asked(Some(ObjectsSeen { recreated, ..ObjectsSeen::default() }));
        assert_eq!(world.decide().change, None);
        world.observed.nodes.values_mut().for_each(|node| node.report.record_form = SAFEGUARDS);
        assert_eq!(world.decide().change, Some(ClusterChange::NoteRecreated { objects: vec!["role reporter".into()] }));
    }

    #[test]
    fn a_password_waits_until_the_leader_has_given_it() {
        let rotated = |said: Option<ObjectsSeen>| {
            let mut world = asked(said);
            world.record.secrets.roles.waiting = ["app".to_string()].into();
            world.decide().change
        };
        assert_eq!(rotated(None), None);
        assert_eq!(rotated(Some(ObjectsSeen::default())), Some(ClusterChange::SettlePasswords));
    }

    #[test]
    fn a_password_that_was_changed_by_sql_is_reported_with_advice() {
        let other_passwords = ["app".to_string()].into();
        let found = asked(Some(ObjectsSeen { other_passwords, ..ObjectsSeen::default() })).decide().findings;
        let finding = found.iter().find(|finding| finding.code == "password_changed_by_sql").unwrap();
        assert!(finding.message.contains("--role app --take-over"), "{finding}");
    }
}
