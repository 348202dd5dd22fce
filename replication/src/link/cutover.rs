//! Moves the writes to the other side of a link, in three jobs. The record changes the writer between the second and the third.

use super::error::{Result, obstacle, refuse_any};
use super::marker::await_marker;
use super::session::Session;
use super::sides::Sides;
use super::tables::relations;
use super::{checks, large_objects, materialized_views, roles, sequences, shape, suspension};
use pgstead_types::links::{Purpose, Side};
use std::time::Duration;

/// An apply worker that has lost its connection starts again after 5 s. A publisher may wait 30 s for a lost standby.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(90);
/// The longest wait for the marker while clients are locked out.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(20);
/// A fence can be lifted from these databases if its own database admits no session.
const OTHER_DATABASES: [&str; 2] = ["postgres", "template1"];

impl Sides {
    /// Names every obstacle, and does the slow work while the writer still takes clients.
    pub async fn prepare(&mut self, way_back: bool) -> Result<()> {
        if let Some(verified) = self.link.verified.as_ref().filter(|verified| !verified.differing.is_empty()) {
            let (tables, name) = (verified.differing.join(", "), &self.link.name);
            return Err(obstacle(format!(
                "the rows differed in {tables}; correct them, and run `pgstead link verify {name}` again"
            )));
        }
        self.check_same_databases().await?;
        for database in self.databases() {
            let (writer, reader) = self.pair(self.link.writer, database).await?;
            if !reader.is_fenced().await? {
                return Err(obstacle(
                    "the subscriber's fence was lifted; run `pgstead link verify`, and set CONNECTION LIMIT 0 there again",
                ));
            }
            self.maintain(database).await?;
            let mut obstacles = self.carry_roles(&writer, &reader).await?;
            obstacles.extend(schema_obstacles(self.align(database).await?));
            obstacles.extend(checks::of_move(&writer).await?);
            refuse_any(obstacles)?;
            writer.check_nothing_passes_fence().await?;
            if way_back {
                let advice = "correct that, or promote with --no-way-back";
                let failed = |error| obstacle(format!("the way back cannot be set up: {error}; {advice}"));
                self.prepare_way_back(database).await.map_err(failed)?;
            }
            await_marker(&writer, &reader, CATCH_UP_TIME_MAX).await?;
            analyze(&reader).await?;
            large_objects::copy(&writer, &reader, &roles::names_for(&self.link)).await?;
            materialized_views::refresh(&writer, &reader).await?;
            await_marker(&writer, &reader, CATCH_UP_TIME_MAX).await?;
        }
        Ok(())
    }

    async fn check_same_databases(&self) -> Result<()> {
        if self.link.purpose == Purpose::Import {
            return Ok(());
        }
        let present = self.all_databases(self.link.writer).await?.into_iter().map(|database| database.from);
        let new = present.filter(|name| self.link.databases.iter().all(|linked| linked.from != *name));
        refuse_any(
            new.map(|name| format!("database {name} is newer than the link, and would be lost; dump and drop it"))
                .collect(),
        )
    }

    /// Returns the obstacles. The roles of a server outside the deployment are never changed.
    async fn carry_roles(&self, writer: &Session, reader: &Session) -> Result<Vec<String>> {
        if !self.is_cluster(self.link.writer.other()) {
            return Ok(Vec::new());
        }
        roles::copy(&self.link, writer, reader).await?;
        roles::without_password(&self.link, writer, reader).await
    }

    async fn prepare_way_back(&mut self, database: usize) -> Result<()> {
        let side = self.link.writer.other();
        let (reader, writer) = self.pair(side, database).await?;
        refuse_any(
            [checks::of_publisher(&reader).await?, checks::of_tables(&reader, &self.link.tables).await?].concat(),
        )?;
        self.publish_tables(side, database, &writer.published().await?).await?;
        self.subscribe_to(side, database).await
    }

    /// Afterwards both sides are fenced and equal.
    pub async fn cut_over(&mut self, way_back: bool) -> Result<()> {
        let mut pairs = Vec::new();
        for database in self.databases() {
            pairs.push(self.pair(self.link.writer, database).await?);
        }
        for (writer, _) in &pairs {
            writer.fence().await?;
        }
        self.check_same_databases().await?;
        for (database, (writer, reader)) in pairs.iter().enumerate() {
            let slot = self.slot(database);
            let mut differences = shape::differences(writer, reader).await?;
            differences.extend(self.unlinked(database).await?.into_iter().map(|table| format!("table {table} is new")));
            refuse_any(schema_obstacles(differences))?;
            refuse_any(self.carry_roles(writer, reader).await?)?;
            await_marker(writer, reader, DRAIN_TIME_MAX).await?;
            sequences::copy(writer, reader).await?;
            large_objects::copy(writer, reader, &roles::names_for(&self.link)).await?;
            large_objects::copy_extension_rows(writer, reader).await?;
            // This commit waits for the reader's standbys, and so covers all the work before it.
            reader.run("stop the subscription", &format!("ALTER SUBSCRIPTION {slot} DISABLE")).await?;
            suspension::restore(reader).await?;
            if way_back {
                // The slot begins after the last received row and before the first client's, so no row returns and none is missed.
                reader.drop_slots(&slot).await?;
                reader.ensure_slot(&slot).await?;
            }
        }
        for (writer, _) in &pairs {
            writer.check_nothing_passes_fence().await?;
        }
        Ok(())
    }

    /// Lets clients into the writer's databases. One database that fails does not keep the others closed.
    pub async fn open(&mut self) -> Result<()> {
        let mut result = Ok(());
        for database in self.databases() {
            result = result.and(self.open_side(self.link.writer, database).await);
        }
        result
    }

    pub(super) async fn open_side(&mut self, side: Side, database: usize) -> Result<()> {
        let limit = self.link.databases[database].connection_limit;
        let session = match self.session(side, database).await {
            // Older minor versions of Postgres apply the limit to WAL senders too.
            Err(error) if error.is_over_limit() && !self.is_cluster(side) => {
                let address = self.address(side, database)?;
                outside_of(&address).await.ok_or(error)?.set_connection_limit(&address.database, limit).await?;
                self.session(side, database).await?
            }
            other => other?,
        };
        session.drop_subscription(&self.slot(database)).await?;
        if !session.has_notes().await? {
            return Ok(());
        }
        suspension::restore(&session).await?;
        if session.is_fenced().await? {
            // Without a cutover, the rows have arrived and the sequences have not.
            if self.link.was_forced || (side, self.link.writer) == (Side::To, Side::From) {
                sequences::advance_past_rows(&session).await?;
            }
            session.set_connection_limit(&session.database, limit).await?;
        }
        Ok(())
    }
}

/// A session in another database of the same server.
pub(super) async fn outside_of(address: &pgstead_types::server_address::ServerAddress) -> Option<Session> {
    for database in OTHER_DATABASES.into_iter().filter(|database| *database != address.database) {
        if let Ok(session) = Session::open(&address.with_database(database), "").await {
            return Some(session);
        }
    }
    None
}

fn schema_obstacles(differences: Vec<String>) -> Vec<String> {
    differences
        .into_iter()
        .map(|difference| format!("{difference}; make the same change of the schema on both sides"))
        .collect()
}

/// Gives statistics to the tables that autovacuum has not reached.
async fn analyze(session: &Session) -> Result<()> {
    let lacking = format!(
        "{} c WHERE reltuples < 0 AND (relkind = 'p' OR relkind = 'r' AND pg_relation_size(oid) > 0)",
        relations()
    );
    for table in session.names(&lacking).await? {
        session.run_slow("analyze a table", &format!("ANALYZE {table}")).await?;
    }
    Ok(())
}
