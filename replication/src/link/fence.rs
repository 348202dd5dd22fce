//! Keeps clients out of a database with `CONNECTION LIMIT 0`. A session can override `default_transaction_read_only`, but not this.
//! A link notes its fence in the transaction that sets it, and lifts no other.

use super::error::{Result, obstacle, refuse_any};
use super::logins::Login;
use super::session::{Session, THIS_DATABASE, text_array};
use crate::remote::quote_identifier;
use std::time::Duration;

const EXIT_TIME_MAX: Duration = Duration::from_secs(10);
/// The other sessions of this database. An ordinary role cannot read their `backend_type`.
const SESSIONS: &str = "pg_stat_activity JOIN pg_roles r ON r.oid = usesysid WHERE datname = current_database()
    AND pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_replication)";
/// The superusers with which managed services watch their servers. Customers cannot log in as them.
const OF_PROVIDERS: &str = "'rdsadmin', 'cloudsqladmin', 'alloydbadmin', 'azuresu', 'cloud_admin'";
/// The superusers that are clients of a pgstead cluster.
const IS_CLIENT_SUPERUSER: &str = "rolsuper AND rolcanlogin AND rolname !~ '^(postgres$|pgstead_)'";
const KIND: &str = "fence";
/// The note's value while the link has no fence in the database. Otherwise it is the limit that the fence has replaced.
const OPEN: &str = "open";
/// The advisory lock under which links take turns at the fence. The bytes are "pgsfence".
const LOCK: i64 = 0x7067_7366_656e_6365;

/// Whether a database's fence, if it has one, is this link's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fence {
    Own {
        replaced_limit: i32,
    },
    NotOwn,
    /// An earlier version of pgstead has set the link up, and kept no note.
    Unnoted,
}

/// The query for the statements that lift the link's fence. It returns none for another's fence.
pub fn lifting(link: &str) -> String {
    let builder = Login::Builder.role(link);
    format!(
        "SELECT unnest(ARRAY[format('ALTER DATABASE %I CONNECTION LIMIT %s', current_database(), value::int),
             'UPDATE {link}.notes SET value = ''{OPEN}'' WHERE kind = ''{KIND}'''] || ARRAY(SELECT format('REVOKE {builder} FROM %I', rolname)
           FROM pg_auth_members JOIN pg_roles r ON r.oid = member WHERE pg_get_userbyid(roleid) = '{builder}'))
         FROM {link}.notes WHERE kind = '{KIND}' AND value <> '{OPEN}'"
    )
}

impl Session {
    pub async fn set_connection_limit(&self, database: &str, limit: i32) -> Result<()> {
        let alter = format!("ALTER DATABASE {} CONNECTION LIMIT {limit}", quote_identifier(database));
        self.run("set the connection limit", &alter).await
    }

    pub async fn is_fenced(&self) -> Result<bool> {
        self.exists("check the fence", "pg_database WHERE datname = current_database() AND datconnlimit = 0").await
    }

    pub async fn fence_noted(&self) -> Result<Fence> {
        Ok(match self.notes(KIND).await?.into_values().next() {
            Some(value) => value.parse().map_or(Fence::NotOwn, |replaced_limit| Fence::Own { replaced_limit }),
            None => Fence::Unnoted,
        })
    }

    /// With a limit, the note makes the database's fence this link's.
    pub async fn note_fence(&self, replaced_limit: Option<i32>) -> Result<()> {
        let value = replaced_limit.map_or_else(|| OPEN.to_string(), |limit| limit.to_string());
        self.run("note the fence", &self.noting(KIND, "", &value)).await
    }

    /// Returns the limit that the fence has replaced, once no client is left.
    pub async fn fence(&self) -> Result<i32> {
        let doing = "set the fence";
        self.run(doing, &format!("BEGIN; SELECT pg_advisory_xact_lock({LOCK})")).await?;
        let [limit] =
            self.row(doing, "SELECT datconnlimit FROM pg_database WHERE datname = current_database()").await?;
        let replaced_limit = match (limit.parse().unwrap_or(-1), self.fence_noted().await?) {
            (0, Fence::Own { replaced_limit }) => replaced_limit,
            (0, _) => return Err(obstacle(self.fenced_by_another())),
            (limit, _) => limit,
        };
        self.set_connection_limit(&self.database, 0).await?;
        self.note_fence(Some(replaced_limit)).await?;
        self.reject_superusers().await?;
        self.run(doing, "COMMIT").await?;
        self.end_sessions().await?;
        Ok(replaced_limit)
    }

    pub fn fenced_by_another(&self) -> String {
        format!(
            "database {} has CONNECTION LIMIT 0, so its writes may have moved elsewhere; lift the limit if they have not",
            self.database
        )
    }

    /// Superusers pass the connection limit. A cluster's `pg_hba.conf` rejects every member of a link's roles, so they become members.
    pub async fn reject_superusers(&self) -> Result<()> {
        if !self.is_link_admin {
            return Ok(());
        }
        let builder = Login::Builder.role(&self.link);
        let grants = format!(
            "SELECT format('GRANT {builder} TO %I', rolname) FROM pg_roles WHERE {IS_CLIENT_SUPERUSER}
               AND oid NOT IN (SELECT member FROM pg_auth_members WHERE roleid = '{builder}'::regrole)"
        );
        self.run_generated("keep superusers out", &grants).await
    }

    pub async fn lift_fence(&self) -> Result<()> {
        self.run_generated("lift the fence", &lifting(&self.link)).await
    }

    /// Call it after the connection limit is 0.
    pub async fn end_sessions(&self) -> Result<()> {
        let doing = "end the sessions";
        // A login holds this lock from before it checks the limit until `pg_stat_activity` lists it.
        let logins = format!(
            "SELECT virtualtransaction FROM pg_locks WHERE classid = 'pg_database'::regclass AND objid = {THIS_DATABASE}
               AND mode = 'RowExclusiveLock'"
        );
        let earlier =
            format!("{logins} AND virtualtransaction = ANY ({})", text_array(self.values(doing, &logins).await?));
        let is_ours = self.is_link_admin;
        let end = format!(
            "SELECT pg_terminate_backend(pid) FROM {SESSIONS} AND (NOT rolsuper OR {is_ours} AND {IS_CLIENT_SUPERUSER})"
        );
        if is_ours {
            // A login that is still exchanging its password has passed `pg_hba.conf` already. It has a transaction, and no role yet.
            let unnamed = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'virtualxid' AND granted
                AND pid NOT IN (SELECT pid FROM pg_stat_activity WHERE usesysid IS NOT NULL OR backend_type <> 'client backend')";
            self.run(doing, &format!("{unnamed} AND EXISTS (SELECT FROM pg_roles WHERE {IS_CLIENT_SUPERUSER})"))
                .await?;
        }
        for query in [earlier, end] {
            if !self.await_no_rows(doing, &query, EXIT_TIME_MAX).await? {
                return Err(obstacle(format!("sessions of database {} do not end", self.database)));
            }
        }
        self.check_nothing_passes_fence().await
    }

    pub async fn check_nothing_passes_fence(&self) -> Result<()> {
        let (link, is_ours) = (&self.link, self.is_link_admin);
        let query = format!(
            "SELECT format('superuser %I has a session in database %I (pid %s), and superusers pass the fence; stop that program', usename, datname, pid)
               FROM {SESSIONS} AND rolsuper AND application_name !~ '^pgstead' AND usename NOT IN ({OF_PROVIDERS})
               AND backend_type IS DISTINCT FROM 'autovacuum worker' AND NOT ({is_ours} AND {IS_CLIENT_SUPERUSER})
             UNION ALL SELECT format('the prepared transaction %L could commit after the cutover; commit it or roll it back', gid)
               FROM pg_prepared_xacts WHERE database = current_database()
             UNION ALL SELECT format('another import follows database %I by the slot %I, and could be promoted too; delete that import first, \
               or drop the slot if its cluster is gone', database, slot_name) FROM pg_replication_slots
               WHERE NOT {is_ours} AND database = current_database() AND slot_name ~ '^pgstead_link_' AND slot_name !~ '^{link}_'"
        );
        refuse_any(self.values("look for superusers' sessions", &query).await?)
    }

    /// Whether a client can still write to this database.
    pub async fn admits_clients(&self) -> Result<bool> {
        let ordinary = format!("{SESSIONS} AND NOT rolsuper AND application_name !~ '^pgstead'");
        Ok(!self.is_fenced().await? || self.exists("list the sessions", &ordinary).await?)
    }
}
