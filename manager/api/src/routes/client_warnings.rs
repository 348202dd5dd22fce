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
use x509_parser::pem::Pem;
use x509_parser::x509::X509Version;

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
    warnings.extend(of_certificate_sessions(&before.clients, &after.clients, all.listed.values().flatten()));
    warnings.extend(of_dropped_rules(&before.clients, &after.clients));
    warnings.extend(of_rules(app, cluster, after).await);
    Ok((SessionView::select(&all, |session| after.clients.refuses(session)), warnings))
}

/// Only a session's gateway has the client's certificate, so the sessions that end cannot be listed.
fn of_certificate_sessions<'a>(
    before: &ClientRules,
    after: &ClientRules,
    sessions: impl Iterator<Item = &'a SessionSeen>,
) -> Option<String> {
    let may_end = |session: &&SessionSeen| {
        let has_cert = |rules: &ClientRules| rules.method_of(&session.role) == Method::Cert;
        let changes = before.client_ca != after.client_ca || !has_cert(after);
        session.gateway.is_some() && has_cert(before) && changes && !after.refuses(session)
    };
    let count = sessions.filter(may_end).count();
    (count > 0).then(|| {
        format!(
            "sessions that logged in by certificate may end ({count} open): they do if the new client_ca does not accept their \
             certificate, or if their role loses the method cert"
        )
    })
}

/// A file's `[clients]` replaces the whole table, so a file without `allow` removes the rules.
fn of_dropped_rules(before: &ClientRules, after: &ClientRules) -> Option<String> {
    let text = "the new [clients] has no `allow`, so every address is admitted now, for every role and database. The table is \
                replaced as a whole; to keep the rules, repeat `allow` in it";
    (before.allow.is_some() && after.allow.is_none()).then(|| text.to_string())
}

/// The warnings that need no running cluster.
pub(super) fn of_table(rules: &ClientRules) -> Vec<String> {
    let texts = [
        (
            "client_ca",
            rules.client_ca.as_ref(),
            "it admits a client only if it is that client's own, self-signed certificate",
        ),
        (
            "ldap.ca",
            rules.ldap.as_ref().map(|ldap| &ldap.ca),
            "it can work only while the directory presents exactly this certificate",
        ),
    ];
    let mut warnings = rules.warnings();
    for (key, text, effect) in texts {
        let Some(text) = text else { continue };
        for (index, pem) in Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok).enumerate() {
            // Version 1 has no way to mark a CA, and old roots still have it.
            let is_leaf = pem.parse_x509().is_ok_and(|parsed| {
                let is_old_root =
                    parsed.version() == X509Version::V1 && parsed.subject().as_raw() == parsed.issuer().as_raw();
                !parsed.is_ca() && !is_old_root
            });
            if is_leaf {
                let number = index + 1;
                warnings.push(format!(
                    "certificate {number} of clients.{key} is not a CA, so {effect}; give the CA that signed it"
                ));
            }
        }
    }
    warnings
}

/// Warns of rules that match no client. Names are compared with the leader's catalog, if the leader answers.
pub(super) async fn of_rules(app: &App, cluster: ClusterId, spec: &ClusterSpec) -> Vec<String> {
    let mut warnings = of_table(&spec.clients);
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
    use serde_json::{Value, json};

    fn rules(table: Value) -> ClientRules {
        serde_json::from_value(table).unwrap()
    }

    #[test]
    fn a_table_without_allow_warns_that_it_drops_the_rules() {
        let (limited, open) =
            (rules(json!({ "allow": [{ "from": ["10.0.0.1"] }] })), rules(json!({ "methods": { "erp": "md5" } })));
        assert!(of_dropped_rules(&limited, &open).unwrap().contains("every address is admitted"));
        assert_eq!(of_dropped_rules(&ClientRules::default(), &open), None);
        assert_eq!(of_dropped_rules(&open, &limited), None);
    }

    #[test]
    fn a_new_ca_or_method_may_end_certificate_sessions() {
        let session = |role: &str| SessionSeen {
            pid: 1,
            role: role.into(),
            database: "app".into(),
            application: String::new(),
            address: [10, 0, 0, 1].into(),
            gateway: Some([10, 0, 0, 2].into()),
        };
        let sessions = [session("etl"), session("app")];
        let table = |method: &str, ca: &str| rules(json!({ "methods": { "etl": method }, "client_ca": ca }));
        let warning = |method, ca| of_certificate_sessions(&table("cert", "old"), &table(method, ca), sessions.iter());
        assert!(warning("cert", "new").unwrap().contains("(1 open)") && warning("scram", "old").is_some());
        assert_eq!(warning("cert", "old"), None);
    }

    #[test]
    fn a_certificate_that_is_no_ca_gives_a_warning() {
        let (mut params, key) = (rcgen::CertificateParams::default(), pgstead_tls::generate_key().unwrap());
        let leaf = params.self_signed(&key).unwrap().pem();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let ca = params.self_signed(&key).unwrap().pem();
        let ldap = json!({ "url": "ldap://dir", "dn": "uid=%u", "ca": leaf });
        let warnings = of_table(&rules(json!({ "client_ca": format!("{ca}{leaf}"), "ldap": ldap })));
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(warnings[0].starts_with("certificate 2 of clients.client_ca is not a CA"), "{warnings:?}");
        assert!(warnings[1].starts_with("certificate 1 of clients.ldap.ca is not a CA"), "{warnings:?}");
    }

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
