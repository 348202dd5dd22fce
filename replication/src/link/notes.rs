//! The link's own schema in each database: the table of markers, the newest revision that has worked there, and notes of finished work.
//! A note commits together with its work. Everybody may read the schema, because an owner's `pg_dump` would fail otherwise.

use super::error::{Result, obstacle};
use super::session::Session;
use crate::remote::quote_literal;
use std::collections::BTreeMap;
use std::time::Duration;

const EXIT_TIME_MAX: Duration = Duration::from_secs(10);

impl Session {
    /// A schema of another owner does not count. Its triggers would run in this session.
    pub async fn has_notes(&self) -> Result<bool> {
        let own = format!("pg_namespace WHERE nspname = '{}' AND pg_get_userbyid(nspowner) = current_user", self.link);
        self.exists("look for the link's schema", &own).await
    }

    pub async fn ensure_notes(&self) -> Result<()> {
        if self.has_notes().await? {
            return Ok(());
        }
        let link = &self.link;
        let create = format!(
            "CREATE SCHEMA {link}; CREATE TABLE {link}.markers (marker text PRIMARY KEY);
             CREATE TABLE {link}.revision (revision bigint PRIMARY KEY); INSERT INTO {link}.revision VALUES (0);
             CREATE TABLE {link}.notes (kind text, name text, value text NOT NULL, PRIMARY KEY (kind, name));
             GRANT USAGE ON SCHEMA {link} TO PUBLIC; GRANT SELECT ON ALL TABLES IN SCHEMA {link} TO PUBLIC"
        );
        self.run("create the link's schema", &create).await?;
        // Default privileges must not let another role write notes, because some notes are statements.
        let revoke = format!(
            "SELECT DISTINCT format('REVOKE INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER ON %s FROM %s', oid::regclass,
               CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
             FROM pg_class, aclexplode(relacl) WHERE relnamespace = '{link}'::regnamespace AND grantee <> relowner"
        );
        self.run_generated("protect the link's schema", &revoke).await
    }

    /// Makes this the only session that works for the link in this database. A former controller could otherwise lift a later fence.
    /// The session takes its name before the check, so a successor that passes the check later sees it.
    pub async fn claim(&self, revision: u64) -> Result<()> {
        let (link, doing) = (&self.link, "take over the link");
        self.run(doing, &format!("SET application_name = '{link} {revision}'")).await?;
        if !self.has_notes().await? {
            return Ok(());
        }
        let raise =
            format!("UPDATE {link}.revision SET revision = {revision} WHERE revision <= {revision} RETURNING 1");
        if self.values(doing, &raise).await?.is_empty() {
            return Err(obstacle(
                "the database has seen a later state of this link than the record; if the quorum was recovered, \
                 check which side takes writes, and remove the link with --force",
            ));
        }
        let earlier = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND usename = current_user
               AND datname = current_database() AND substring(application_name FROM '^{link} ([0-9]+)$')::numeric <= {revision}"
        );
        match self.await_no_rows(doing, &earlier, EXIT_TIME_MAX).await? {
            true => Ok(()),
            false => Err(obstacle("an earlier session of the link does not end")),
        }
    }

    pub async fn notes(&self, kind: &str) -> Result<BTreeMap<String, String>> {
        let query = format!("SELECT name, value FROM {}.notes WHERE kind = '{kind}'", self.link);
        Ok(self.rows("read the link's notes", &query).await?.into_iter().map(|[name, value]| (name, value)).collect())
    }

    /// The statement that saves a note.
    pub fn noting(&self, kind: &str, name: &str, value: &str) -> String {
        let (link, name, value) = (&self.link, quote_literal(name), quote_literal(value));
        format!(
            "INSERT INTO {link}.notes VALUES ('{kind}', {name}, {value}) ON CONFLICT (kind, name) DO UPDATE SET value = excluded.value"
        )
    }

    /// The statement that deletes a note.
    pub fn forgetting(&self, kind: &str, name: &str) -> String {
        format!("DELETE FROM {}.notes WHERE kind = '{kind}' AND name = {}", self.link, quote_literal(name))
    }
}
