//! Consumers of logical slots: their role, their slots after a change of leader, and the places that they must leave to members.
//! Nothing of this is on the way to a promotion.

use crate::instance::connection::local_sql::BRIEF_QUERY_TIME_MAX;
use crate::instance::handle::upstream_source::{UpstreamSource, try_connect_to_source};
use crate::instance::{Instance, InstanceError};
use std::collections::BTreeSet;
use tokio_postgres::SimpleQueryMessage;

/// A member that led has its logical slots still, as its own, and Postgres copies none over one of the same name. `synced` marks
/// the copies.
const LEFT_OVER: &str =
    "pg_is_in_recovery() AND slot_type = 'logical' AND failover AND NOT synced AND NOT active AND NOT temporary";
/// Those that Postgres would copy from the leader.
const COPIED: &str = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND failover AND NOT temporary \
     AND invalidation_reason IS NULL";

impl Instance {
    /// Whether the running Postgres was started for logical slots.
    pub fn is_logical(&self) -> bool {
        self.applied().logical
    }

    /// Logical slots from a time when this standby led that keep it from having copies of the leader's.
    pub async fn slots_left_over(&self) -> Result<BTreeSet<String>, InstanceError> {
        let config = self.config();
        if !self.applied().keeps_logical_slots(config.major) {
            return Ok(BTreeSet::new());
        }
        let text = format!("SELECT slot_name FROM pg_replication_slots WHERE {LEFT_OVER}");
        let names = self.query_briefly("look for slots of a former leader", &text).await?;
        Ok(names.into_iter().flatten().collect())
    }

    /// Drops those of them that the leader has too, so that Postgres copies the leader's here. What the leader does not have may
    /// be the last of its kind, and is for a person.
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
        let rows = tokio::time::timeout(BRIEF_QUERY_TIME_MAX, asking).await.map_err(too_slow)??;
        let name = |row: &SimpleQueryMessage| match row {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_string),
            _ => None,
        };
        let copied: BTreeSet<String> = rows.iter().filter_map(name).collect();
        for slot in left.intersection(&copied) {
            // A slot's name is of lower-case letters, digits and underscores.
            let text = format!(
                "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE {LEFT_OVER} AND slot_name = '{slot}'"
            );
            self.query_briefly("drop a logical slot of a former leader", &text).await?;
        }
        Ok(())
    }
}
