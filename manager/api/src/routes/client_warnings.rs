//! Compares rules for clients with a running cluster: its sessions, and the roles and databases that exist.

use crate::app::App;
use crate::problem::{Code, Problem};
use crate::view::SessionView;
use pgstead_types::ClusterId;
use pgstead_types::objects::{ObjectsAnswer, ObjectsAsked, RoleSeen};
use pgstead_types::spec::clients::{Client, ClientRules, ClusterSessions, Method, SessionSeen, Verdict};
use pgstead_types::spec::{CONSUMER_ROLE, ClusterSpec};
use std::collections::BTreeSet;
use std::time::Duration;

/// Warnings are not worth a long wait for a leader that does not answer.
const LEADER_TIME_MAX: Duration = Duration::from_secs(5);

/// The sessions on all members, and a warning for each member that did not list its own.
pub(super) async fn sessions(app: &App, cluster: ClusterId) -> Result<(ClusterSessions, Vec<String>), Problem> {
    let ObjectsAnswer::ClusterSessions(all) = app.objects(cluster, ObjectsAsked::ListSessions).await? else {
        return Err(Problem::new(Code::Internal, "the answer is not a list of sessions"));
    };
    let warnings =
        all.unknown.iter().map(|(member, why)| format!("the sessions on {member} are unknown: {why}")).collect();
    Ok((all, warnings))
}

/// The sessions that a change from `before` to `after` ends, and the warnings about that change.
pub(super) async fn of_change(
    app: &App,
    cluster: ClusterId,
    before: &ClusterSpec,
    after: &ClusterSpec,
) -> Result<(Vec<SessionView>, Vec<String>), Problem> {
    if before.clients == after.clients {
        return Ok((Vec::new(), Vec::new()));
    }
    let (all, mut warnings) = sessions(app, cluster).await?;
    let plain = |rules: &ClientRules, session: &SessionSeen| {
        let client =
            Client { address: session.address, role: &session.role, database: &session.database, uses_tls: false };
        session.gateway.is_some() && matches!(rules.judge(&client), Verdict::Admitted { .. })
    };
    let needs_tls_now = |session: &&SessionSeen| {
        plain(&before.clients, session) && !plain(&after.clients, session) && !after.clients.refuses(session)
    };
    match all.listed.values().flatten().filter(needs_tls_now).count() {
        0 => {}
        count => {
            warnings.push(format!("up to {count} more sessions end, if they do not use TLS; Postgres cannot see that"))
        }
    }
    warnings.extend(of_rules(app, cluster, after).await);
    Ok((SessionView::select(&all, |session| after.clients.refuses(session)), warnings))
}

/// Warns of rules that match no client. Names are compared with the leader's catalog, if the leader answers.
pub(super) async fn of_rules(app: &App, cluster: ClusterId, spec: &ClusterSpec) -> Vec<String> {
    let mut warnings = spec.clients.warnings();
    if spec.clients.is_default() {
        return warnings;
    }
    let catalog = async {
        (app.objects(cluster, ObjectsAsked::ListRoles).await, app.objects(cluster, ObjectsAsked::ListDatabases).await)
    };
    if let Ok((Ok(ObjectsAnswer::Roles(roles)), Ok(ObjectsAnswer::Databases(databases)))) =
        tokio::time::timeout(LEADER_TIME_MAX, catalog).await
    {
        warnings.extend(of_names(spec, &roles, &databases.iter().map(|one| one.name.as_str()).collect()));
    }
    let record = app.record();
    let is_recorded = |role: &str| record.clusters.get(&cluster).is_some_and(|held| held.password(role).is_some());
    let unknown =
        spec.clients.roles_with(Method::Md5).filter(|role| !is_recorded(role) && !spec.roles.contains_key(*role));
    warnings.extend(unknown.map(|role| {
        format!(
            "pgstead does not know the password of role {role:?}, so it cannot store it as MD5. While the role has a SCRAM \
             password, Postgres asks for SCRAM; `pgstead cluster password` records the password"
        )
    }));
    warnings
}

/// Warns of named roles and databases that neither exist nor are in the spec. Such a name is often misspelled.
fn of_names(spec: &ClusterSpec, roles: &[RoleSeen], databases: &BTreeSet<&str>) -> Vec<String> {
    let rules = || spec.clients.allow.iter().flatten();
    let named_roles: BTreeSet<&String> =
        rules().flat_map(|rule| rule.roles.iter().flatten()).chain(spec.clients.methods.keys()).collect();
    let named_databases: BTreeSet<&String> = rules().flat_map(|rule| rule.databases.iter().flatten()).collect();
    let has_role = |name: &str| {
        name == CONSUMER_ROLE || spec.roles.contains_key(name) || roles.iter().any(|role| role.name == name)
    };
    let has_database = |name: &str| spec.databases.contains_key(name) || databases.contains(name);
    let roles = named_roles.into_iter().filter(|name| !has_role(name)).map(|name| ("role", name));
    let databases = named_databases.into_iter().filter(|name| !has_database(name)).map(|name| ("database", name));
    let warning = |(kind, name): (&str, &String)| format!("[clients] names the {kind} {name:?}, which does not exist");
    roles.chain(databases).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_neither_exists_nor_is_in_the_spec_gives_a_warning() {
        let spec = serde_json::json!({
            "name": "app",
            "roles": { "new": {} },
            "clients": { "allow": [{ "roles": ["app", "new", "ap"], "databases": ["app", "all"] }] },
        });
        let roles = [RoleSeen { name: "app".into(), ..RoleSeen::default() }];
        let warnings = of_names(&serde_json::from_value(spec).unwrap(), &roles, &["app"].into());
        let expected =
            ["role \"ap\"", "database \"all\""].map(|name| format!("[clients] names the {name}, which does not exist"));
        assert_eq!(warnings, expected);
    }
}
