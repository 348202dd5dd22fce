//! The roles of an imported cluster: those that pgstead needs in it, and those that could reach the members' hosts or pose as a standby.

use super::{gateway_role, internal_roles, objects};
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names::{GATEWAY_ROLE, OWN_SUPERUSER, REPLICATION_ROLE, REWIND_ROLE, SUPERUSER};
use crate::instance::connection::session_options::role_settings;
use crate::instance::{Instance, InstanceError};
use pgstead_types::ClusterId;
use pgstead_types::objects::HOST_ACCESS_ROLES;
use std::collections::BTreeSet;

/// The users' roles that may open a WAL sender. Under a member's name, such a sender would acknowledge commits.
pub const REPLICATION_ROLES: &str = "SELECT rolname FROM pg_authid WHERE rolreplication AND NOT rolsuper \
    AND rolname NOT IN ('pgstead_replication', 'pgstead_consumer', 'pgstead_follower')";

/// Lists the roles that can log in and act as Postgres' OS user. Before version 16, a role with `CREATEROLE` can grant
/// itself `pg_execute_server_program`. `pg_hba.conf` rejects `postgres` and pgstead's own superuser.
pub fn superusers_query() -> String {
    format!(
        "WITH mighty AS MATERIALIZED (SELECT oid FROM pg_authid WHERE rolsuper OR rolname IN ('{}') \
           OR (rolcreaterole AND current_setting('server_version_num')::int < 160000)) \
         SELECT rolname FROM pg_authid AS login WHERE rolcanlogin \
           AND rolname NOT IN ('{SUPERUSER}', '{OWN_SUPERUSER}') \
           AND EXISTS (SELECT FROM mighty WHERE pg_has_role(login.oid, mighty.oid, 'MEMBER'))",
        HOST_ACCESS_ROLES.join("', '"),
    )
}

/// Each of pgstead's roles, with the statements that create it in the database `postgres`.
pub fn internal_role_statements(major: u16) -> [(&'static str, Vec<String>); 5] {
    let create = |role: &str, options: &str| vec![format!("CREATE ROLE {role} LOGIN {options}")];
    let ordinary = |role: &'static str, mut statements: Vec<String>| {
        statements.push(format!("GRANT CONNECT ON DATABASE postgres TO {role}"));
        statements
            .extend(role_settings(major).map(|(name, value)| format!("ALTER ROLE {role} SET {name} = '{value}'")));
        (role, statements)
    };
    let mut rewind = create(REWIND_ROLE, "IN ROLE pg_checkpoint");
    rewind
        .extend(internal_roles::READS.map(|function| format!("GRANT EXECUTE ON FUNCTION {function} TO {REWIND_ROLE}")));
    [
        (SUPERUSER, create(SUPERUSER, "SUPERUSER")),
        (OWN_SUPERUSER, create(OWN_SUPERUSER, "SUPERUSER")),
        ordinary(REPLICATION_ROLE, create(REPLICATION_ROLE, "REPLICATION")),
        ordinary(REWIND_ROLE, rewind),
        ordinary(GATEWAY_ROLE, gateway_role::creation().to_vec()),
    ]
}

impl Instance {
    /// Takes `REPLICATION` from the users' roles, and `LOGIN` from superusers that are not `allowed`. It does so once for each import,
    /// on the first leader and before any client writes. Returns the changed roles.
    pub async fn restrict_imported_roles(
        &self,
        import: ClusterId,
        allowed: &BTreeSet<String>,
    ) -> Result<Vec<String>, InstanceError> {
        let (doing, mark) = ("restrict the imported roles", format!("import {import}"));
        let sql = Sql::connect(&self.config()).await?;
        let marked =
            format!("SELECT shobj_description(oid, 'pg_authid') FROM pg_authid WHERE rolname = '{REPLICATION_ROLE}'");
        if sql.value(doing, &marked).await?.as_deref() == Some(&mark) {
            return Ok(Vec::new());
        }
        let replicating = sql.values(doing, REPLICATION_ROLES).await?.into_iter().flatten();
        let superusers = sql.values(doing, &superusers_query()).await?.into_iter().flatten();
        let locked = superusers.filter(|role| !allowed.contains(role)).map(|role| (role, "NOLOGIN"));
        let changes: Vec<(String, &str)> = replicating.map(|role| (role, "NOREPLICATION")).chain(locked).collect();
        let alter = |(role, option): &(String, &str)| format!("ALTER ROLE {} {option}; ", objects::name(role));
        // One transaction, which waits for no standby. A new leader that lacks it also lacks the mark.
        let statements: String = changes.iter().map(alter).collect();
        sql.values(doing, &format!("{statements}COMMENT ON ROLE {REPLICATION_ROLE} IS '{mark}'")).await?;
        for (role, _) in &changes {
            let role = postgres_protocol::escape::escape_literal(role);
            sql.values(
                doing,
                &format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = {role}"),
            )
            .await?;
        }
        Ok(changes.into_iter().map(|(role, _)| role).collect())
    }
}
