//! Maintains the roles that members use on the leader for streaming, base backups and rewinds. It restores privileges that an administrator
//! may have revoked, and reserves connections for them. It also sets role-level values of settings that only a superuser could pass at
//! login; these override the database's values and `postgresql.conf`.

use crate::instance::config::reserved_connections;
use crate::instance::connection::local_sql::BRIEF_QUERY_TIME_MAX;
use crate::instance::connection::role_names;
use crate::instance::connection::session_options::role_settings;
use crate::instance::{Instance, InstanceError};

impl Instance {
    /// Repairs pgstead's roles on a primary. Clusters from earlier versions lack some of their privileges, and an administrator may revoke
    /// them.
    pub async fn ensure_internal_roles(&self) -> Result<(), InstanceError> {
        let doing = "maintain the members' roles";
        let major = self.config().major;
        let (roles, reserve) = (repair_query(major), reserved_connections::repair_query(major));
        let needed = self.query_periodically(doing, &[&roles, &reserve], BRIEF_QUERY_TIME_MAX).await?;
        for statement in needed.into_iter().flatten() {
            self.query_briefly(doing, &statement).await?;
        }
        self.ensure_gateway_role().await
    }
}

/// The functions that `pg_rewind` calls on its source, according to the Postgres manual.
pub const READS: [&str; 4] = [
    "pg_catalog.pg_ls_dir(text, boolean, boolean)",
    "pg_catalog.pg_stat_file(text, boolean)",
    "pg_catalog.pg_read_binary_file(text)",
    "pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)",
];

/// A query that returns the statements that are still needed to repair pgstead's roles.
fn repair_query(major: u16) -> String {
    let settings: Vec<String> = role_settings(major).map(|(name, value)| format!("('{name}', '{value}')")).collect();
    let (settings, reads) = (settings.join(", "), READS.map(|function| format!("('{function}')")).join(", "));
    let (replication, rewind, own) = (role_names::REPLICATION_ROLE, role_names::REWIND_ROLE, role_names::OWN_SUPERUSER);
    format!(
        "WITH roles AS (SELECT * FROM pg_roles WHERE rolname IN ('{replication}', '{rewind}') AND NOT pg_is_in_recovery()) \
         SELECT 'CREATE ROLE {own} LOGIN SUPERUSER' WHERE NOT pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{own}') \
         UNION ALL SELECT 'ALTER ROLE {own} LOGIN SUPERUSER CONNECTION LIMIT -1' FROM pg_roles \
           WHERE rolname = '{own}' AND NOT (rolcanlogin AND rolsuper AND rolconnlimit = -1) AND NOT pg_is_in_recovery() \
         UNION ALL SELECT format('ALTER ROLE %I LOGIN CONNECTION LIMIT -1', rolname) FROM roles WHERE NOT rolcanlogin OR rolconnlimit <> -1 \
         UNION ALL SELECT format('ALTER ROLE %I REPLICATION', rolname) FROM roles WHERE rolname = '{replication}' AND NOT rolreplication \
         UNION ALL SELECT format('GRANT CONNECT ON DATABASE postgres TO %I', rolname) FROM roles, pg_database AS there \
           WHERE datname = 'postgres' AND NOT has_database_privilege(roles.oid, there.oid, 'CONNECT') \
         UNION ALL SELECT format('GRANT EXECUTE ON FUNCTION %s TO %I', name, rolname) FROM roles, (VALUES {reads}) AS reads (name) \
           WHERE rolname = '{rewind}' AND NOT has_function_privilege(oid, name, 'EXECUTE') \
         UNION ALL SELECT format('GRANT pg_checkpoint TO %I', rolname) FROM roles \
           WHERE rolname = '{rewind}' AND NOT pg_has_role(oid, 'pg_checkpoint', 'USAGE') \
         UNION ALL SELECT format('ALTER ROLE %I SET %I = %L', rolname, name, value) FROM roles, (VALUES {settings}) AS settings (name, value) \
           WHERE NOT EXISTS (SELECT FROM pg_db_role_setting \
             WHERE setrole = roles.oid AND setdatabase = 0 AND name || '=' || value = ANY (setconfig))"
    )
}
