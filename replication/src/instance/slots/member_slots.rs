//! Creates and drops the physical replication slots of the other members. Each slot is named after an incarnation.

use super::placeholder_slots;
use crate::instance::connection::local_sql::Sql;
use crate::instance::{InstanceConfig, InstanceError};
use pgstead_types::Incarnation;
use std::collections::BTreeSet;

/// An SQL condition that is true if `column` holds the name of one of the incarnations.
pub(crate) fn one_of(column: &str, incarnations: &BTreeSet<Incarnation>) -> String {
    if incarnations.is_empty() {
        return "false".to_string();
    }
    let names: Vec<String> = incarnations.iter().map(|one| format!("'{one}'")).collect();
    format!("{column} IN ({})", names.join(", "))
}

/// Creates a physical slot for each incarnation. A new slot reserves WAL at once. This also works on a standby.
pub(crate) async fn ensure_slots(
    config: &InstanceConfig,
    sql: &Sql,
    wanted: &BTreeSet<Incarnation>,
) -> Result<(), InstanceError> {
    let text = create_slots_sql(config, wanted);
    if text.is_empty() { Ok(()) } else { sql.values("make the slots", &text).await.map(drop) }
}

/// Idempotent SQL that creates a physical slot for each wanted incarnation except this member's own.
pub(crate) fn create_slots_sql(config: &InstanceConfig, wanted: &BTreeSet<Incarnation>) -> String {
    let mine = config.incarnation;
    let statements: Vec<String> = wanted
        .iter()
        .filter(|one| **one != mine)
        .map(|incarnation| {
            let make_room = placeholder_slots::drop_placeholder_for(&incarnation.to_string());
            // A slot that exceeded `max_slot_wal_keep_size` is unusable even if the WAL still exists, so it is recreated. The WAL in
            // `pg_wal` then decides whether its standby can continue.
            format!(
                "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                 WHERE slot_name = '{incarnation}' AND wal_status = 'lost' AND NOT active; {make_room}; \
                 SELECT pg_create_physical_replication_slot('{incarnation}', true) \
                 WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{incarnation}')"
            )
        })
        .collect();
    statements.join("; ")
}

/// Drops the inactive slots of incarnations that are not wanted. Slots that are not named after an incarnation are not touched.
pub(crate) async fn drop_slots(sql: &Sql, wanted: &BTreeSet<Incarnation>) -> Result<(), InstanceError> {
    let list = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active";
    for name in sql.values("list the slots", list).await?.into_iter().flatten() {
        if name.parse::<Incarnation>().is_ok_and(|incarnation| !wanted.contains(&incarnation)) {
            // If the slot has become active since the listing, the next call drops it.
            let text = format!(
                "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                 WHERE slot_name = '{name}' AND NOT active"
            );
            sql.value("drop a slot", &text).await?;
        }
    }
    Ok(())
}
