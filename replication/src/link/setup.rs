//! The two jobs that set a link up: publishing on `from`, and subscribing on `to`.

use super::error::{Result, obstacle, refuse_any};
use super::logins::Login;
use super::schema::{self, DumpRequest};
use super::session::Session;
use super::sides::Sides;
use super::subscription::row_of;
use super::tables::{Choice, chosen, linked, relations};
use super::{checks, rewrites, roles, sequences, shape, suspension, take_back};
use pgstead_types::Lsn;
use pgstead_types::links::{DATABASES_MAX, LinkedDatabase, Publication, Purpose, Side};
use std::collections::BTreeSet;

pub(super) const COPY_SLOTS: &str = "copy slots";
/// A cluster's databases that get no subscription and no fence. Members and gateways log in to `postgres`, and a session in `template1`
/// would block `CREATE DATABASE`.
pub(super) const UNLINKED_DATABASES: [&str; 2] = ["postgres", "template1"];

/// Runs [`schema::dump_schema`] on the node of the subscriber's leader.
pub trait SchemaSource: Sync {
    fn dump(&self, asked: DumpRequest) -> impl Future<Output = Result<String, String>> + Send;
}

impl Sides {
    pub async fn publish(&mut self) -> Result<Publication> {
        if self.link.databases.is_empty() {
            self.link.databases = self.all_databases(Side::From).await?;
        }
        let mut obstacles = Vec::new();
        for database in self.databases() {
            let from = self.session(Side::From, database).await?;
            obstacles.extend(checks::of_publisher(&from).await?);
            obstacles.extend(checks::of_tables(&from, Choice::of(&self.link)).await?);
            if self.link.purpose.moves() {
                obstacles.extend(checks::of_move(&from, Choice::of(&self.link)).await?);
            }
            if self.link.purpose == Purpose::WayBack {
                obstacles.extend(checks::of_twin(&from).await?);
            }
        }
        if !self.link.purpose.copies() && !self.link.databases.is_empty() {
            let from = self.session(Side::From, 0).await?;
            obstacles.extend(checks::of_workers(&from, self.link.databases.len()).await?);
        }
        refuse_any(obstacles)?;
        let mut slot_position = Lsn(0);
        for database in self.databases() {
            let from = self.session(Side::From, database).await?;
            from.ensure_notes().await?;
            if self.link.purpose.moves() {
                take_back::ensure_function(&from).await?;
                from.note_fence(None).await?;
                shape::note(&self.link, Side::From, &from).await?;
                rewrites::note(&from).await?;
            }
            // The publication must be older than the slot, or decoding fails.
            let tables = from.names(&format!("{} c", linked(Choice::of(&self.link)))).await?;
            self.publish_tables(Side::From, database, &tables).await?;
            slot_position = slot_position.max(from.ensure_slot(&self.slot(database)).await?);
        }
        Ok(Publication { databases: self.link.databases.clone(), slot_position })
    }

    /// The databases of a cluster that get a subscription.
    pub(super) async fn all_databases(&self, side: Side) -> Result<Vec<LinkedDatabase>> {
        let (session, doing) = (Session::open(self.server(side)?, "").await?, "list the databases");
        for name in UNLINKED_DATABASES {
            let inside = Session::open(&self.server(side)?.with_database(name), "").await?;
            if inside.exists(doing, &format!("{} c WHERE relkind IN ('r', 'm', 'S')", relations())).await? {
                return Err(obstacle(format!(
                    "the database {name} has tables or sequences, and a link cannot carry them; move them to another database"
                )));
            }
        }
        let list = "SELECT datname, datconnlimit FROM pg_database WHERE datconnlimit <> -2 AND datname NOT IN ('postgres', 'template0', 'template1') ORDER BY 1";
        let found = session.rows(doing, list).await?;
        if found.len() > DATABASES_MAX {
            return Err(obstacle(format!("a link carries at most {DATABASES_MAX} databases")));
        }
        let linked = |[name, limit]: [String; 2]| LinkedDatabase {
            from: name.clone(),
            to: name,
            connection_limit: limit.parse().unwrap_or(-1),
        };
        Ok(found.into_iter().map(linked).collect())
    }

    /// Leaves the subscriptions disabled. They start in the next state, so a repetition of this job finds no copied row.
    pub async fn subscribe(&mut self, after: Option<Lsn>, source: &impl SchemaSource) -> Result<()> {
        for database in self.databases() {
            if self.link.purpose.moves() {
                self.prepare_closed_side(database, source).await?;
            } else {
                self.prepare_open_side(database, source).await?;
            }
            self.subscribe_to(Side::From, database).await?;
            let ((from, to), slot) = (self.pair(Side::From, database).await?, self.slot(database));
            if let Some(position) = after {
                to.skip_to(&slot, position).await?;
            }
            // Each table's copy has a slot of its own, which stays behind if the subscriber is deleted.
            let doing = "note the slots of the copy";
            let pattern = format!(
                "SELECT format('pg_%s_sync_[0-9]+_%s', oid, (pg_control_system()).system_identifier) FROM {}",
                row_of(&slot)
            );
            let [pattern] = to.row(doing, &pattern).await?;
            from.run(doing, &from.noting(COPY_SLOTS, &pattern, "")).await?;
        }
        Ok(())
    }

    async fn prepare_closed_side(&mut self, database: usize, source: &impl SchemaSource) -> Result<()> {
        let (from, is_import) = (self.session(Side::From, database).await?, self.link.purpose == Purpose::Import);
        if is_import {
            schema::ensure_database(&from, self.server(Side::To)?, &self.link.databases[database].to).await?;
        }
        let to = self.session(Side::To, database).await?;
        to.set_connection_limit(&to.database, 0).await?;
        to.ensure_notes().await?;
        take_back::ensure_function(&to).await?;
        to.note_fence(Some(self.link.databases[database].connection_limit)).await?;
        roles::copy(&self.link, &from, &to).await?;
        to.reject_superusers().await?;
        if is_import && to.notes("schema").await?.is_empty() {
            let asked =
                DumpRequest { source: self.address(Side::From, database)?, tables: BTreeSet::new(), with_owners: true };
            let dump = schema::for_heir(&from, source.dump(asked).await.map_err(obstacle)?).await?;
            // A dump changes the settings of its session.
            let restore = format!("{};\n{dump}", to.noting("schema", "restored", ""));
            self.visit(Side::To, database).await?.run_slow("restore the schema", &restore).await?;
        }
        if self.link.purpose != Purpose::WayBack {
            shape::forget_touched(&self.link, &from).await?;
        }
        shape::note(&self.link, Side::To, &to).await?;
        rewrites::note(&to).await?;
        if is_import {
            refuse_any(checks::of_extension_tables(&from, &to).await?)?;
        }
        suspension::suspend(&to).await
    }

    async fn prepare_open_side(&mut self, database: usize, source: &impl SchemaSource) -> Result<()> {
        let (from, to) = self.pair(Side::From, database).await?;
        if to.has_subscription(&self.slot(database)).await? {
            return Ok(());
        }
        refuse_any(checks::of_own_tables(&to).await?)?;
        to.ensure_notes().await?;
        self.create_missing_tables(database, source).await?;
        let tables = from.published().await?;
        let mut obstacles = checks::of_open_subscriber(&to, &tables).await?;
        for table in &tables {
            if to.has_rows(table).await? {
                obstacles.push(format!(
                    "table {table} has rows on the subscriber; empty it there, or leave it out with --tables"
                ));
            }
        }
        if self.link.purpose != Purpose::TwoWay {
            return refuse_any(obstacles);
        }
        obstacles.extend(checks::of_open_subscriber(&from, &tables).await?);
        obstacles.extend(checks::of_publisher(&to).await?);
        obstacles.extend(checks::of_tables(&to, Choice::Named(&tables)).await?);
        refuse_any(obstacles)?;
        sequences::interleave(&from, &to, &tables).await?;
        self.publish_tables(Side::To, database, &tables).await?;
        to.ensure_slot(&self.slot(database)).await?;
        self.subscribe_to(Side::To, database).await
    }

    /// The new tables belong to the database's owner. An empty database gets the whole schema, unless the link names its tables.
    async fn create_missing_tables(&mut self, database: usize, source: &impl SchemaSource) -> Result<()> {
        let ((from, to), doing) = (self.pair(Side::From, database).await?, "create the tables");
        let held = to.names(&format!("{} c", relations())).await?;
        let wanted = chosen(Choice::of(&self.link));
        let missing = &from.names(&format!("{wanted} c")).await? - &held;
        if missing.is_empty() {
            return Ok(());
        }
        let is_whole = held.is_empty() && self.link.tables.is_empty();
        let schemas = format!(
            "SELECT DISTINCT format('CREATE SCHEMA IF NOT EXISTS %s;', relnamespace::regnamespace) FROM {wanted} c WHERE NOT {is_whole}"
        );
        let schemas = from.values(doing, &schemas).await?.concat();
        let tables = if is_whole { BTreeSet::new() } else { missing };
        let asked = DumpRequest { source: self.address(Side::From, database)?, tables, with_owners: false };
        let dump = source.dump(asked).await.map_err(obstacle)?;
        let by_hand = "create the tables on the subscriber first";
        let owner = "SELECT datdba::regrole FROM pg_database JOIN pg_roles r ON r.oid = datdba WHERE datname = current_database() AND NOT rolsuper";
        let owner = to
            .values(doing, owner)
            .await?
            .pop()
            .ok_or_else(|| obstacle(format!("a superuser owns the database; {by_hand}")))?;
        let builder = Login::Builder.at(&self.link, &self.address(Side::To, database)?);
        to.run(doing, &format!("GRANT {owner} TO {}", builder.user)).await?;
        let created =
            Session::open(&builder, "").await?.run_slow(doing, &format!("SET ROLE {owner}; {schemas}\n{dump}")).await;
        to.run(doing, &format!("REVOKE {owner} FROM {}", builder.user)).await?;
        created.map_err(|error| obstacle(format!("{error}; {by_hand}")))
    }
}
