//! Creates and drops the physical replication slots of the other members. Each slot is named after an incarnation.

use super::placeholder_slots;
use crate::instance::connection::local_sql::Sql;
use crate::instance::{InstanceConfig, InstanceError};
use pgstead_types::Incarnation;
use std::collections::BTreeSet;

/// A condition: the column names one of these.
pub(crate) fn one_of(column: &str, incarnations: &BTreeSet<Incarnation>) -> String {
    if incarnations.is_empty() {
        return "false".to_string();
    }
    let names: Vec<String> = incarnations.iter().map(|one| format!("'{one}'")).collect();
    format!("{column} IN ({})", names.join(", "))
}

/// A physical slot per incarnation, which keeps WAL from its making on. Works on a standby as well.
pub(crate) async fn ensure_slots(
    config: &InstanceConfig,
    sql: &Sql,
    wanted: &BTreeSet<Incarnation>,
) -> Result<(), InstanceError> {
    let text = create_slots_sql(config, wanted);
    if text.is_empty() { Ok(()) } else { sql.values("make the slots", &text).await.map(drop) }
}

/// The statements for it; none of them twice does more.
pub(crate) fn create_slots_sql(config: &InstanceConfig, wanted: &BTreeSet<Incarnation>) -> String {
    let mine = config.incarnation;
    let statements: Vec<String> = wanted
        .iter()
        .filter(|one| **one != mine)
        .map(|incarnation| {
            let make_room = placeholder_slots::drop_placeholder_for(&incarnation.to_string());
            // One that has lost its log to the budget streams no more, whatever else of the log is left: it is made anew,
            // and whether its standby can go on is told by the log that is there.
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

/// Drops the slots of incarnations that are not wanted; what else there is belongs to someone else.
pub(crate) async fn drop_slots(sql: &Sql, wanted: &BTreeSet<Incarnation>) -> Result<(), InstanceError> {
    let list = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active";
    for name in sql.values("list the slots", list).await?.into_iter().flatten() {
        if name.parse::<Incarnation>().is_ok_and(|incarnation| !wanted.contains(&incarnation)) {
            // It may have become active since; it is dropped the next time then.
            let text = format!(
                "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
                 WHERE slot_name = '{name}' AND NOT active"
            );
            sql.value("drop a slot", &text).await?;
        }
    }
    Ok(())
}
