//! Maintains `pgstead_gateway`, the role with which gateways read password verifiers and WAL positions. It logs in with a certificate, and
//! can read statistics and two columns of `pg_authid`. The grant on those columns exists only in the database `postgres`, so dumps of the
//! users' databases do not name the role.

use crate::instance::connection::local_sql::{BRIEF_QUERY_TIME_MAX, Sql};
use crate::instance::connection::role_names::GATEWAY_ROLE;
use crate::instance::connection::session_options::role_settings;
use crate::instance::{Instance, InstanceError};
use pgstead_types::majors;
use std::sync::atomic::Ordering;

const DOING: &str = "maintain the gateways' role";

/// A repair may need three rounds: the database `postgres`, then the role, then its privileges.
const ROUNDS_MAX: usize = 3;

/// The role's own settings override those of the cluster and of the database, which could otherwise fail every look-up.
const SETTINGS: [(&str, &str); 5] = [
    ("default_transaction_isolation", "read committed"),
    ("idle_session_timeout", "0"),
    ("lock_timeout", "0"),
    ("search_path", "pg_catalog"),
    ("statement_timeout", "0"),
];

/// Only members of this role can see the timeline that a standby receives. Without it, no standby counts as fresh.
const STATISTICS_ROLE: &str = "pg_read_all_stats";

impl Instance {
    /// Creates or repairs the role on a primary, unless it is there. A failover usually runs no query for that, and a restart one.
    pub async fn ensure_gateway_role_once(&self) -> Result<(), InstanceError> {
        if !self.config().tls.admits_gateways() || self.has_gateway_role().await.unwrap_or(false) {
            return Ok(());
        }
        self.repair_gateway_role().await
    }

    /// Whether gateways can read verifiers on this Postgres. A standby has the role once it has replayed its creation.
    pub async fn has_gateway_role(&self) -> Result<bool, InstanceError> {
        if !self.gateway_role_seen.load(Ordering::Relaxed) {
            let text = format!(
                "SELECT 1 FROM pg_roles WHERE rolname = '{GATEWAY_ROLE}' AND rolcanlogin \
                 AND has_column_privilege(oid, 'pg_catalog.pg_authid', 'rolpassword', 'SELECT')"
            );
            let found = !self.query_briefly("look for the gateways' role", &text).await?.is_empty();
            self.gateway_role_seen.store(found, Ordering::Relaxed);
        }
        Ok(self.gateway_role_seen.load(Ordering::Relaxed))
    }

    /// Undoes an administrator's changes to the role. It costs one brief query if there are none.
    pub(crate) async fn ensure_gateway_role(&self) -> Result<(), InstanceError> {
        let config = self.config();
        if !config.tls.admits_gateways()
            || self.query_periodically(DOING, &[&repair_query(config.major)], BRIEF_QUERY_TIME_MAX).await?.is_empty()
        {
            return Ok(());
        }
        self.repair_gateway_role().await?;
        // The kept connection is in `template1` if the database `postgres` was missing. It cannot see the role's privileges from there.
        if !self.query_briefly(DOING, "SELECT 1 WHERE current_database() <> 'postgres'").await?.is_empty() {
            self.close_kept();
        }
        Ok(())
    }

    async fn repair_gateway_role(&self) -> Result<(), InstanceError> {
        let config = self.config();
        for _ in 0..ROUNDS_MAX {
            let sql = Sql::connect(&config).await?;
            let statements = sql.values(DOING, &repair_query(config.major)).await?;
            if statements.is_empty() {
                break;
            }
            for statement in statements.into_iter().flatten() {
                sql.values(DOING, &statement).await?;
            }
        }
        Ok(())
    }
}

/// The statements that create the role in the database `postgres`.
pub(crate) fn creation() -> [String; 3] {
    [format!("CREATE ROLE {GATEWAY_ROLE} LOGIN"), grant(), format!("GRANT {STATISTICS_ROLE} TO {GATEWAY_ROLE}")]
}

fn grant() -> String {
    format!("GRANT SELECT (rolname, rolpassword) ON pg_catalog.pg_authid TO {GATEWAY_ROLE}")
}

/// A query that returns the statements that the role still needs. It returns none on a standby.
fn repair_query(major: u16) -> String {
    let settings = role_settings(major).chain(SETTINGS).map(|(name, value)| format!("('{name}', '{value}')"));
    let settings = settings.collect::<Vec<_>>().join(", ");
    let grantor =
        if majors::GRANT_OPTIONS.is_in(major) { "format(' GRANTED BY %s CASCADE', grantor::regrole)" } else { "''" };
    let reserved = "pg_use_reserved_connections";
    let ([create, grant, statistics], role) = (creation(), GATEWAY_ROLE);
    let inherits = if majors::GRANT_OPTIONS.is_in(major) { " WITH INHERIT TRUE" } else { "" };
    let mut parts = vec![
        "SELECT 'CREATE DATABASE postgres TEMPLATE template0' WHERE NOT EXISTS (SELECT FROM home)".to_string(),
        "SELECT 'ALTER DATABASE postgres ALLOW_CONNECTIONS true' FROM home WHERE NOT datallowconn".to_string(),
        "SELECT 'ALTER DATABASE postgres CONNECTION LIMIT -1' FROM home WHERE datconnlimit = 0".to_string(),
        format!("SELECT '{create}' WHERE NOT EXISTS (SELECT FROM own)"),
        format!(
            "SELECT 'ALTER ROLE {role} LOGIN INHERIT NOSUPERUSER NOCREATEROLE NOCREATEDB NOREPLICATION NOBYPASSRLS \
               CONNECTION LIMIT -1 PASSWORD NULL' FROM own \
             WHERE NOT (rolcanlogin AND rolinherit) OR rolsuper OR rolcreaterole OR rolcreatedb OR rolreplication \
               OR rolbypassrls OR rolconnlimit <> -1 OR rolpassword IS NOT NULL"
        ),
        format!(
            "SELECT 'GRANT CONNECT ON DATABASE postgres TO {role}' FROM own, home \
             WHERE NOT has_database_privilege(own.oid, home.oid, 'CONNECT')"
        ),
        format!(
            "SELECT '{grant}' FROM own WHERE current_database() = 'postgres' \
             AND NOT (has_column_privilege(oid, 'pg_catalog.pg_authid', 'rolname', 'SELECT') \
               AND has_column_privilege(oid, 'pg_catalog.pg_authid', 'rolpassword', 'SELECT'))"
        ),
        format!("SELECT '{statistics}{inherits}' FROM own WHERE NOT pg_has_role(oid, '{STATISTICS_ROLE}', 'USAGE')"),
        // A member of the role could read every verifier, and a membership of the role would pass to every gateway.
        format!(
            "SELECT format('REVOKE %s FROM %s', roleid::regrole, member::regrole) || {grantor} FROM own, pg_auth_members \
             WHERE roleid = own.oid OR (member = own.oid AND roleid::regrole::text NOT IN ('{reserved}', '{STATISTICS_ROLE}'))"
        ),
        format!(
            "SELECT format('ALTER ROLE {role} SET %I = %L', name, value) FROM own, (VALUES {settings}) AS settings (name, value) \
             WHERE NOT EXISTS (SELECT FROM pg_db_role_setting \
               WHERE setrole = own.oid AND setdatabase = 0 AND name || '=' || value = ANY (setconfig))"
        ),
    ];
    // Older versions keep slots free in the database `postgres` instead. See `reserved_connections`.
    if majors::RESERVED_CONNECTIONS.is_in(major) {
        parts.push(format!(
            "SELECT 'GRANT {reserved} TO {role} WITH INHERIT TRUE' FROM own WHERE NOT pg_has_role(oid, '{reserved}', 'USAGE')"
        ));
    }
    format!(
        "WITH own AS (SELECT * FROM pg_authid WHERE rolname = '{role}'), home AS (SELECT * FROM pg_database WHERE datname = 'postgres') \
         SELECT * FROM ({}) AS needed WHERE NOT pg_is_in_recovery()",
        parts.join(" UNION ALL ")
    )
}
