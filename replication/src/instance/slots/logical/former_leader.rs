//! Finds and drops the logical slots that a former leader still has as a standby. They block Postgres 17's slot synchronization. A
//! promotion never waits for this.

use crate::instance::connection::local_sql::BRIEF_QUERY_TIME_MAX;
use crate::instance::handle::upstream_source::{UpstreamSource, try_connect_to_source};
use crate::instance::{Instance, InstanceError};
use crate::slowness::stretch;
use std::collections::BTreeSet;
use tokio_postgres::SimpleQueryMessage;

/// An SQL condition for the logical slots that a standby still has from its time as leader. Postgres does not synchronize a slot over an
/// existing one of the same name. Synchronized copies have `synced` set.
const LEFT_OVER: &str =
    "pg_is_in_recovery() AND slot_type = 'logical' AND failover AND NOT synced AND NOT active AND NOT temporary";
/// Lists the leader's slots that Postgres synchronizes to standbys.
const COPIED: &str = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND failover AND NOT temporary \
     AND invalidation_reason IS NULL";

impl Instance {
    /// True if the running Postgres was started with `wal_level = logical`.
    pub fn is_logical(&self) -> bool {
        self.applied().logical
    }

    /// Lists the logical slots that this standby has from its time as leader. They prevent the synchronization of the new leader's slots.
    pub async fn slots_left_over(&self) -> Result<BTreeSet<String>, InstanceError> {
        let config = self.config();
        if !self.applied().keeps_logical_slots(config.major) {
            return Ok(BTreeSet::new());
        }
        let text = format!("SELECT slot_name FROM pg_replication_slots WHERE {LEFT_OVER}");
        let names = self.query_briefly("look for slots of a former leader", &text).await?;
        Ok(names.into_iter().flatten().collect())
    }

    /// Drops each left-over logical slot that the leader also has, so that Postgres synchronizes the leader's. A slot that the leader lacks
    /// may be the last copy, and is left for an administrator.
    pub async fn drop_slots_left_over(&self, source: &UpstreamSource) -> Result<(), InstanceError> {
        let left = self.slots_left_over().await?;
        if left.is_empty() {
            return Ok(());
        }
        let doing = "ask the leader for its logical slots";
        let asking = async {
            let leader = try_connect_to_source(&self.config(), source).await?;
            leader.simple_query(COPIED).await.map_err(InstanceError::sql(doing))
        };
        let too_slow = |_| InstanceError::SqlTooSlow { doing, waited: BRIEF_QUERY_TIME_MAX };
        let rows = tokio::time::timeout(stretch(BRIEF_QUERY_TIME_MAX), asking).await.map_err(too_slow)??;
        let name = |row: &SimpleQueryMessage| match row {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_string),
            _ => None,
        };
        let copied: BTreeSet<String> = rows.iter().filter_map(name).collect();
        for slot in left.intersection(&copied) {
            // Slot names have only lower-case letters, digits and underscores, so they need no escaping.
            let text = format!(
                "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE {LEFT_OVER} AND slot_name = '{slot}'"
            );
            self.query_briefly("drop a logical slot of a former leader", &text).await?;
        }
        Ok(())
    }
}
