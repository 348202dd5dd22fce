//! Moves the writes to the other side of a link, in three jobs. The record changes the writer between the second and the third.

use super::error::{Result, obstacle, refuse_any};
use super::fence::Fence;
use super::marker::await_marker;
use super::rewrites::Rewritten;
use super::session::Session;
use super::setup::UNLINKED_DATABASES;
use super::sides::Sides;
use super::tables::{Choice, relations};
use super::verify::compare_at_rest;
use super::{checks, large_objects, materialized_views, roles, sequences, shape, suspension, unpublished};
use pgstead_types::links::{LinkState, Purpose, Side};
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
            if writer.is_fenced().await? {
                return Err(obstacle(writer.fenced_by_another()));
            }
            let mut obstacles = self.carry_roles(&writer, &reader).await?;
            obstacles.extend(schema_obstacles(self.align(database).await?));
            obstacles.extend(checks::of_move(&writer, Choice::of(&self.link)).await?);
            obstacles.extend(checks::of_user_mappings(&writer, &reader).await?);
            refuse_any(obstacles)?;
            writer.check_nothing_passes_fence().await?;
            if way_back {
                let advice = "correct that, or promote with --no-way-back";
                let failed = |error| obstacle(format!("the way back cannot be set up: {error}; {advice}"));
                self.prepare_way_back(database).await.map_err(failed)?;
            }
            await_marker(&writer, &reader, CATCH_UP_TIME_MAX).await?;
            self.compare_rewritten(database).await?;
            analyze(&reader).await?;
            unpublished::copy(&writer, &reader, Choice::of(&self.link)).await?;
            large_objects::copy(&writer, &reader, &roles::names_for(&self.link)).await?;
            materialized_views::refresh(&writer, &reader, self.link.purpose).await?;
            await_marker(&writer, &reader, CATCH_UP_TIME_MAX).await?;
        }
        Ok(())
    }

    async fn compare_rewritten(&mut self, database: usize) -> Result<()> {
        let (writer, reader) = self.pair(self.link.writer, database).await?;
        let (rewritten, mut differing) = (Rewritten::find(&writer, &reader).await?, Vec::new());
        if !rewritten.tables.is_empty() {
            let comparison = self.comparison(database).await?;
            for table in &rewritten.tables {
                differing.extend((!comparison.compare(table).await?.is_equal).then(|| table.clone()));
            }
        }
        rewritten.settle(&writer, &reader, differing).await
    }

    /// Compares one of the [`UNLINKED_DATABASES`], and copies its rows.
    async fn carry_unlinked(&self, name: &str) -> Result<()> {
        let open = async |side| Session::open(&self.server(side)?.with_database(name), &self.link.sql_name()).await;
        let (writer, reader) = tokio::try_join!(open(self.link.writer), open(self.link.writer.other()))?;
        let differences = shape::differences(&self.link, &writer, &reader).await?;
        refuse_any(schema_obstacles(differences.iter().map(|text| format!("in database {name}, {text}")).collect()))?;
        let nothing = Default::default();
        refuse_any(unpublished::obstacles(&writer, Choice::Named(&nothing)).await?)?;
        unpublished::copy(&writer, &reader, Choice::Named(&nothing)).await?;
        large_objects::copy(&writer, &reader, &roles::names_for(&self.link)).await
    }

    /// A link between two clusters moves all their databases.
    async fn check_same_databases(&self) -> Result<()> {
        if self.link.purpose == Purpose::Import {
            return Ok(());
        }
        let [first, second] = UNLINKED_DATABASES.map(|name| self.carry_unlinked(name));
        tokio::try_join!(first, second)?;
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
            [checks::of_publisher(&reader).await?, checks::of_tables(&reader, Choice::of(&self.link)).await?].concat(),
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
        for (writer, reader) in &pairs {
            reader.note_fence(Some(writer.fence().await?)).await?;
        }
        self.check_same_databases().await?;
        for (database, (writer, reader)) in pairs.iter().enumerate() {
            let slot = self.slot(database);
            let mut differences = shape::differences(&self.link, writer, reader).await?;
            differences.extend(self.unlinked(database).await?.into_iter().map(|table| format!("table {table} is new")));
            refuse_any(schema_obstacles(differences))?;
            refuse_any(self.carry_roles(writer, reader).await?)?;
            await_marker(writer, reader, DRAIN_TIME_MAX).await?;
            let (rewritten, mut differing) = (Rewritten::find(writer, reader).await?, Vec::new());
            for table in &rewritten.tables {
                differing.extend((!compare_at_rest(writer, reader, table).await?.is_equal).then(|| table.clone()));
            }
            rewritten.settle(writer, reader, differing).await?;
            sequences::copy(writer, reader).await?;
            large_objects::copy(writer, reader, &roles::names_for(&self.link)).await?;
            unpublished::copy(writer, reader, Choice::of(&self.link)).await?;
            unpublished::empty_unlogged(reader).await?;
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
            // Older minor versions of Postgres apply the limit to WAL senders too. The note is then out of reach, so only a cutover's own
            // end lifts the fence.
            Err(error) if error.is_over_limit() && !self.is_cluster(side) && self.link.state == LinkState::Opening => {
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
        let fence = session.fence_noted().await?;
        // Without a note, only a cutover can have set a fence on a server outside the deployment.
        let may_be_own = self.is_cluster(side) || self.link.state == LinkState::Opening;
        if fence == Fence::Unnoted && may_be_own && session.is_fenced().await? {
            session.note_fence(Some(limit)).await?;
        } else if !matches!(fence, Fence::Own { .. }) {
            return Ok(());
        }
        // Without a cutover, the rows have arrived and the sequences have not.
        if self.link.was_forced || (side, self.link.writer) == (Side::To, Side::From) {
            sequences::advance_past_rows(&session).await?;
        }
        session.lift_fence().await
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
