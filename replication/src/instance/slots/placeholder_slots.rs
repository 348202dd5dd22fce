//! Placeholder slots reserve part of `max_replication_slots` for members, so that users' slots cannot take all of it.

use crate::instance::{Instance, InstanceError};

/// An SQL condition that matches placeholder slots, which reserve room in `max_replication_slots` for members. They retain no WAL, and are
/// dropped when a member needs a slot.
pub const IS_PLACEHOLDER: &str = "(slot_type = 'physical' AND slot_name ~ '^pgstead_place_[0-9]+$')";

/// The number of placeholder slots: one for each other member of the largest cluster, and one for a member that returns as a new
/// incarnation.
pub const PLACEHOLDERS: u32 = 7;

pub fn is_placeholder(slot: &str) -> bool {
    slot.starts_with("pgstead_place_")
}

/// SQL that makes room for `slot` by dropping one placeholder slot, if `slot` does not exist and `max_replication_slots` is exhausted.
pub fn drop_placeholder_for(slot: &str) -> String {
    format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM (SELECT slot_name FROM pg_replication_slots WHERE {IS_PLACEHOLDER} AND NOT active \
         AND (SELECT count(*) FROM pg_replication_slots) >= current_setting('max_replication_slots')::int \
         AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{slot}') LIMIT 1) AS place"
    )
}

impl Instance {
    /// Creates the missing placeholder slots, as far as `max_replication_slots` allows. Any member may become leader, and then needs a slot
    /// for each standby.
    pub async fn ensure_placeholder_slots(&self) -> Result<(), InstanceError> {
        let text = format!(
            "SELECT pg_create_physical_replication_slot(place) FROM (SELECT 'pgstead_place_' || number AS place \
             FROM generate_series(1, {PLACEHOLDERS}) AS number \
             WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'pgstead_place_' || number) ORDER BY number \
             LIMIT greatest(0, current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots))) AS lacking"
        );
        self.query_briefly("reserve replication slots", &text).await.map(drop)
    }
}
