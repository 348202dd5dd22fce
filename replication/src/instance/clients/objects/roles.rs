//! Reads roles, and writes the statements that create or change one.

use super::statements::{ask, list, name};
use crate::instance::clients::stored_passwords;
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names;
use crate::instance::{InstanceConfig, InstanceError};
use pgstead_types::Secret;
use pgstead_types::majors;
use pgstead_types::objects::{HOST_ACCESS_ROLES, RoleSpec};
use pgstead_types::spec::clients::ClientRules;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The most roles with host access that are listed, because their names go into every report and into one finding.
const HOST_ACCESS_MAX: usize = 20;

#[derive(Deserialize)]
pub struct RoleFound {
    pub login: bool,
    createdb: bool,
    connection_limit: i32,
    /// The roles that this role is a member of, without grants that lack `INHERIT`.
    member_of: BTreeSet<String>,
    pub verifier: Option<String>,
}

/// Reads the attributes of the named roles from `pg_authid`. `names` is an SQL array expression.
pub async fn roles_found(sql: &Sql, names: &str) -> Result<BTreeMap<String, RoleFound>, InstanceError> {
    let question = format!(
        "SELECT coalesce(json_object_agg(rolname, json_build_object('login', rolcanlogin, 'createdb', rolcreatedb, \
         'connection_limit', rolconnlimit, 'verifier', rolpassword, 'member_of', (SELECT coalesce(json_agg(of.rolname), '[]') \
         FROM pg_auth_members AS granted JOIN pg_roles AS of ON of.oid = roleid \
         WHERE member = pg_authid.oid AND to_jsonb(granted) ->> 'inherit_option' IS DISTINCT FROM 'false'))), '{{}}') \
         FROM pg_authid WHERE rolname = ANY ({names})"
    );
    ask(sql, &question).await
}

/// The roles that can log in over the network and act as Postgres' OS user, also through `SET ROLE`. A superuser is a member of
/// every role. `pg_hba.conf` rejects the bootstrap superuser and pgstead's own.
pub async fn with_host_access(sql: &Sql, rules: &ClientRules) -> Result<BTreeSet<String>, InstanceError> {
    let need_no_password =
        list(rules.methods.iter().filter(|(_, method)| !method.uses_stored_password()).map(|(role, _)| role));
    let question = format!(
        "WITH mighty AS MATERIALIZED (SELECT oid FROM pg_authid WHERE rolsuper OR rolname IN ('{}')) \
         SELECT coalesce(json_agg(rolname), '[]') FROM (SELECT rolname FROM pg_authid AS login \
         WHERE rolcanlogin AND (rolpassword IS NOT NULL OR rolname = ANY ({need_no_password})) \
         AND rolname NOT IN ('{}', '{}') AND rolname !~ '^pgstead_link_' \
         AND EXISTS (SELECT FROM mighty WHERE pg_has_role(login.oid, mighty.oid, 'MEMBER')) \
         ORDER BY rolname LIMIT {HOST_ACCESS_MAX}) AS found",
        HOST_ACCESS_ROLES.join("', '"),
        role_names::SUPERUSER,
        role_names::OWN_SUPERUSER
    );
    ask(sql, &question).await
}

pub async fn create_role(
    config: &InstanceConfig,
    role: &str,
    spec: &RoleSpec,
    password: Option<&Secret>,
) -> Result<String, InstanceError> {
    let login = if spec.logs_in() { "LOGIN" } else { "NOLOGIN" };
    let createdb = if spec.createdb == Some(true) { " CREATEDB" } else { "" };
    let limit = spec.connection_limit.map_or_else(String::new, |limit| format!(" CONNECTION LIMIT {limit}"));
    let password = match password.filter(|_| spec.logs_in()) {
        Some(password) => format!(" PASSWORD '{}'", stored_passwords::make(config, role, password).await?),
        None => String::new(),
    };
    let granted: Vec<String> = spec.member_of.iter().map(|of| name(of)).collect();
    let granted = if granted.is_empty() { String::new() } else { format!(" IN ROLE {}", granted.join(", ")) };
    Ok(format!("CREATE ROLE {} {login}{createdb}{limit}{password}{granted}", name(role)))
}

pub fn grant(major: u16, granted: &str, member: &str) -> String {
    let inherit = if majors::GRANT_OPTIONS.is_in(major) { " WITH INHERIT TRUE" } else { "" };
    format!("GRANT {} TO {}{inherit}", name(granted), name(member))
}

/// The statements that give an existing role the options that `spec` names.
pub fn change_role(major: u16, role: &str, spec: &RoleSpec, found: &RoleFound) -> Vec<String> {
    let mut statements = Vec::new();
    for (option, asked, present) in [("LOGIN", spec.login, found.login), ("CREATEDB", spec.createdb, found.createdb)] {
        if asked == Some(!present) {
            statements.push(format!("ALTER ROLE {} {}{option}", name(role), if present { "NO" } else { "" }));
        }
    }
    if let Some(limit) = spec.connection_limit.filter(|limit| i32::from(*limit) != found.connection_limit) {
        statements.push(format!("ALTER ROLE {} CONNECTION LIMIT {limit}", name(role)));
    }
    statements.extend(spec.member_of.difference(&found.member_of).map(|of| grant(major, of, role)));
    statements
}
