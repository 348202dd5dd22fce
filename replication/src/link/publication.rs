//! The publisher's half of a link: the publication and the slot.

use super::error::{Result, obstacle};
use super::session::Session;
use pgstead_types::Lsn;
use pgstead_types::majors;
use std::collections::BTreeSet;
use std::time::Duration;

const RELEASE_TIME_MAX: Duration = Duration::from_secs(10);

impl Session {
    /// The users' tables in the link's publication.
    pub async fn published(&self) -> Result<BTreeSet<String>> {
        let link = &self.link;
        self.names(&format!(
            "pg_class WHERE relnamespace <> '{link}'::regnamespace AND oid IN
               (SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid WHERE pubname = '{link}')"
        ))
        .await
    }

    /// The caller has checked the replica identities. `FOR ALL TABLES` would need a superuser, and would break a later table without a key.
    pub async fn publish(&self, tables: &BTreeSet<String>) -> Result<()> {
        let (link, doing) = (&self.link, "publish the tables");
        if !self.exists(doing, &format!("pg_publication WHERE pubname = '{link}'")).await? {
            self.run(doing, &format!("CREATE PUBLICATION {link} FOR TABLE {link}.markers")).await?;
        }
        let missing: Vec<String> =
            tables.difference(&self.published().await?).map(|name| format!("ONLY {name}")).collect();
        // Each table takes a lock until the commit.
        for some in missing.chunks(200) {
            self.run(doing, &format!("ALTER PUBLICATION {link} ADD TABLE {}", some.join(", "))).await?;
        }
        Ok(())
    }

    /// Returns the position from which the slot holds changes. Never call it for a running subscription, which would skip changes.
    pub async fn ensure_slot(&self, slot: &str) -> Result<Lsn> {
        let (doing, held) = ("create the slot", format!("pg_replication_slots WHERE slot_name = '{slot}'"));
        let failover = if majors::SLOT_SYNC.is_in(self.major) { ", failover => true" } else { "" };
        let create = format!(
            "SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput'{failover}) WHERE NOT EXISTS (SELECT FROM {held})"
        );
        // Postgres waits for the transactions that are writing.
        self.run_slow(doing, &create).await?;
        let [position] = self.row(doing, &format!("SELECT confirmed_flush_lsn FROM {held}")).await?;
        position.parse().map_err(|_| obstacle(format!("slot {slot} is still being created")))
    }

    /// Drops this database's slots whose whole name matches a regular expression.
    pub async fn drop_slots(&self, pattern: &str) -> Result<()> {
        let pattern = crate::remote::quote_literal(&format!("^{pattern}$"));
        let drop = format!(
            "SELECT CASE WHEN active THEN pg_terminate_backend(active_pid)::text ELSE pg_drop_replication_slot(slot_name)::text END
             FROM pg_replication_slots WHERE slot_name ~ {pattern} AND database = current_database()"
        );
        match self.await_no_rows("drop the slot", &drop, RELEASE_TIME_MAX).await? {
            true => Ok(()),
            false => Err(obstacle("a slot of the link is still in use")),
        }
    }

    /// Grants privileges on these tables alone. `pg_read_all_data` would include the passwords in `pg_authid`.
    pub async fn grant(&self, privileges: &str, tables: &BTreeSet<String>, role: &str) -> Result<()> {
        let markers = format!("{}.markers", self.link);
        let tables = super::session::text_array(tables.iter().chain([&markers]));
        let grants = format!(
            "WITH tables AS (SELECT c.oid, relnamespace FROM unnest({tables}) name JOIN pg_class c ON c.oid = to_regclass(name))
             SELECT format('GRANT {privileges} ON %s TO {role}', oid::regclass) FROM tables
               WHERE EXISTS (SELECT FROM unnest(string_to_array('{privileges}', ', ')) one WHERE NOT has_table_privilege('{role}', oid, one))
             UNION SELECT format('GRANT USAGE ON SCHEMA %s TO {role}', relnamespace::regnamespace) FROM tables
               WHERE NOT has_schema_privilege('{role}', relnamespace, 'USAGE')
             UNION SELECT format('GRANT CONNECT ON DATABASE %I TO {role}', current_database())
               WHERE NOT has_database_privilege('{role}', current_database(), 'CONNECT')"
        );
        self.run_generated("grant access to the link's role", &grants).await
    }
}
