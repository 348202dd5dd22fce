//! Keeps clients out of a database with `CONNECTION LIMIT 0`. A session can override `default_transaction_read_only`, but not this.

use super::error::{Result, obstacle, refuse_any};
use super::session::{Session, THIS_DATABASE, text_array};
use crate::remote::quote_identifier;
use std::time::Duration;

const EXIT_TIME_MAX: Duration = Duration::from_secs(10);
/// The other sessions of this database. An ordinary role cannot read their `backend_type`.
const SESSIONS: &str = "pg_stat_activity JOIN pg_roles r ON r.oid = usesysid WHERE datname = current_database()
    AND pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_replication)";
/// The superusers with which managed services watch their servers. Customers cannot log in as them.
const OF_PROVIDERS: &str = "'rdsadmin', 'cloudsqladmin', 'alloydbadmin', 'azuresu', 'cloud_admin'";

impl Session {
    pub async fn set_connection_limit(&self, database: &str, limit: i32) -> Result<()> {
        let alter = format!("ALTER DATABASE {} CONNECTION LIMIT {limit}", quote_identifier(database));
        self.run("set the connection limit", &alter).await
    }

    pub async fn is_fenced(&self) -> Result<bool> {
        self.exists("check the fence", "pg_database WHERE datname = current_database() AND datconnlimit = 0").await
    }

    /// Returns when no ordinary client is left.
    pub async fn fence(&self) -> Result<()> {
        let doing = "end the sessions";
        self.set_connection_limit(&self.database, 0).await?;
        // A login holds this lock from before it checks the limit until `pg_stat_activity` lists it.
        let logins = format!(
            "SELECT virtualtransaction FROM pg_locks WHERE classid = 'pg_database'::regclass AND objid = {THIS_DATABASE}
               AND mode = 'RowExclusiveLock'"
        );
        let earlier =
            format!("{logins} AND virtualtransaction = ANY ({})", text_array(self.values(doing, &logins).await?));
        let end = format!("SELECT pg_terminate_backend(pid) FROM {SESSIONS} AND NOT rolsuper");
        for query in [earlier, end] {
            if !self.await_no_rows(doing, &query, EXIT_TIME_MAX).await? {
                return Err(obstacle(format!("sessions of database {} do not end", self.database)));
            }
        }
        self.check_nothing_passes_fence().await
    }

    pub async fn check_nothing_passes_fence(&self) -> Result<()> {
        let query = format!(
            "SELECT format('superuser %I has a session in database %I (pid %s), and superusers pass the fence; stop that program', usename, datname, pid)
               FROM {SESSIONS} AND rolsuper AND application_name !~ '^pgstead' AND usename NOT IN ({OF_PROVIDERS})
               AND backend_type IS DISTINCT FROM 'autovacuum worker'
             UNION ALL SELECT format('the prepared transaction %L could commit after the cutover; commit it or roll it back', gid)
               FROM pg_prepared_xacts WHERE database = current_database()"
        );
        refuse_any(self.values("look for superusers' sessions", &query).await?)
    }
}
