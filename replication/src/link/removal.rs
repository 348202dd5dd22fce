//! Removes everything that a link has created in its databases. Users' tables and rows stay.

use super::error::Result;
use super::setup::COPY_SLOTS;
use super::sides::Sides;
use super::suspension;
use pgstead_types::links::{Purpose, Side};

const NO_DATABASE: &str = "3D000";

impl Sides {
    /// Cleans up these sides. It goes on after a failure, so a lost side leaves no slot on the other.
    pub async fn remove(&mut self, sides: &[Side]) -> Result<()> {
        if self.link.databases.is_empty() && sides.contains(&Side::From) {
            // The publishing may have begun before its databases were recorded.
            match self.all_databases(Side::From).await {
                Ok(all) => self.link.databases = all,
                Err(super::error::LinkError::Obstacles(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let places: Vec<(Side, usize)> =
            sides.iter().flat_map(|side| self.databases().map(|database| (*side, database))).collect();
        let (mut stopped, mut failures) = (Vec::new(), Vec::new());
        for (side, database) in places {
            match self.stop(side, database).await {
                Ok(()) => stopped.push((side, database)),
                Err(error) if error.code() == Some(NO_DATABASE) => {}
                Err(error) => failures.push(error),
            }
        }
        for (side, database) in stopped {
            failures.extend(self.drop_objects(side, database).await.err());
        }
        failures.into_iter().next().map_or(Ok(()), Err)
    }

    async fn stop(&mut self, side: Side, database: usize) -> Result<()> {
        let opens = match self.link.purpose {
            Purpose::Plain | Purpose::TwoWay => false,
            // The former source lacks the newer commits, so it keeps its fence.
            Purpose::Import => side == self.link.writer,
            // The record keeps clients out of the replaced cluster.
            Purpose::Upgrade | Purpose::WayBack => true,
        };
        match opens {
            true => self.open_side(side, database).await,
            false => self.session(side, database).await?.drop_subscription(&self.slot(database)).await,
        }
    }

    async fn drop_objects(&mut self, side: Side, database: usize) -> Result<()> {
        let session = self.session(side, database).await?;
        let link = &session.link;
        session.drop_slots(&format!("{link}_[0-9]+")).await?;
        if !session.has_notes().await? {
            return Ok(());
        }
        for pattern in session.notes(COPY_SLOTS).await?.keys() {
            session.drop_slots(pattern).await?;
        }
        suspension::restore(&session).await?;
        session
            .run("drop the publication", &format!("DROP PUBLICATION IF EXISTS {link}; DROP SCHEMA {link} CASCADE"))
            .await
    }
}
