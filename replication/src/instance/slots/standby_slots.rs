//! A standby keeps a physical slot for each other member, so that it already has all slots when it is promoted.
//!
//! Creating a slot writes and fsyncs files, which would slow a failover and could fail on a full disk. These slots only retain WAL since
//! the standby's last restartpoint. Postgres keeps that WAL anyway, and a slot created at the promotion would retain the same.

use super::member_slots::{create_slots_sql, one_of};
use crate::instance::connection::role_names::MEMBER_NAME;
use crate::instance::{Instance, InstanceError};
use pgstead_types::Incarnation;
use std::collections::BTreeSet;

impl Instance {
    /// On a standby, keeps one slot for each of `others`, advances it to the last restartpoint, and drops the slots of other incarnations.
    /// Slots in `relayed` belong to cascaded standbys, and are neither advanced nor dropped. Does nothing without an upstream.
    /// It takes no lock that a step needs, so cancel it before a step.
    pub async fn keep_slots(
        &self,
        others: &BTreeSet<Incarnation>,
        relayed: &BTreeSet<Incarnation>,
    ) -> Result<(), InstanceError> {
        if self.applied().upstream().is_none() {
            return Ok(());
        }
        let idle: BTreeSet<Incarnation> = others.difference(relayed).copied().collect();
        // Also recreate a member's idle slot that has an `xmin`. That value is stale `hot_standby_feedback` of a former standby, and this
        // standby would pass it on to the leader forever.
        let stale = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE pg_is_in_recovery() \
             AND slot_type = 'physical' AND NOT active AND slot_name ~ '{MEMBER_NAME}' AND NOT {} AND (NOT {} \
             OR coalesce(xmin, catalog_xmin) IS NOT NULL OR wal_status = 'lost' OR restart_lsn > pg_last_wal_replay_lsn())",
            one_of("slot_name", relayed),
            one_of("slot_name", &idle),
        );
        let moved = format!(
            "SELECT pg_replication_slot_advance(slot_name, redo_lsn) FROM pg_replication_slots, pg_control_checkpoint() \
             WHERE pg_is_in_recovery() AND slot_type = 'physical' AND NOT active AND {} \
             AND restart_lsn < redo_lsn AND redo_lsn <= pg_last_wal_replay_lsn()",
            one_of("slot_name", &idle),
        );
        let lacking = create_slots_sql(&self.config(), &others.union(relayed).copied().collect());
        self.query_briefly("maintain slots for the other members", &[stale, lacking, moved].join("; ")).await.map(drop)
    }
}
