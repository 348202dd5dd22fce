//! The parts of an online upgrade that differ: the head stops while the old cluster goes on, and logical replication brings the rest.

use super::outcome::{LISTED_MAX, Obstacle, UpgradeError};
use super::session::{STEP_TIME_MAX, Session};
use crate::guard::StopMode;
use crate::instance::lifecycle::start_stop::ended_at_start;
use crate::instance::{Instance, StartAs};
use pgstead_types::Lsn;
use pgstead_types::report::ClientAccess;
use std::time::Duration;

impl Instance {
    /// Lists the leader's slots and subscriptions, except those of links. Their positions would mean nothing in the copy.
    pub async fn online_obstacles(&self) -> Result<Vec<Obstacle>, UpgradeError> {
        let query = format!(
            "SELECT format('the %s %I cannot continue after an online upgrade', kind, name) AS problem, \
             'leave out --online, or drop it' AS remedy FROM (SELECT 'subscription', subname FROM pg_subscription UNION ALL \
             SELECT 'logical slot', slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary) found (kind, name) \
             WHERE name !~ '^pgstead_link_' LIMIT {LISTED_MAX}"
        );
        Ok(Session::shared(&self.config()).await?.rows("list the slots and subscriptions", &query).await?)
    }

    /// Restarts this standby without an upstream, and returns the end of its last WAL record. The data has exactly the commits before that
    /// position. A WAL receiver's position would not do, because it can lie within a commit record.
    pub async fn stop_following(&self) -> Result<Lsn, UpgradeError> {
        self.stop(StopMode::Fast, STEP_TIME_MAX).await?;
        self.start_standby(StartAs { access: ClientAccess::Holding, alone: false }).await?;
        loop {
            if let Ok(Some(end)) = self.position().await {
                return Ok(end.lsn);
            }
            if self.must_be_down().await.is_ok() {
                return Err(ended_at_start(&self.config()).into());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
