//! Reports the replication slots of a running Postgres: their kind, how much WAL each retains, and which have been invalidated.

use super::placeholder_slots::IS_PLACEHOLDER;
use crate::instance::connection::local_sql::BRIEF_QUERY_TIME_MAX;
use crate::instance::{Instance, InstanceError};
use pgstead_types::majors;
use pgstead_types::slots::{SLOTS_SHOWN_MAX, SlotSeen, SlotsSeen};
use serde::Deserialize;

#[derive(Deserialize)]
struct Row {
    budget_mb: i64,
    slots_max: u32,
    senders_max: u32,
    version: u32,
    logical: bool,
    total: u32,
    recovering: bool,
    slots: Vec<SlotSeen>,
}

/// A query that returns all slots as one JSON value. The columns `failover` and `synced` exist from Postgres 17.
fn statement(major: u16) -> String {
    let newer = match majors::SLOT_SYNC.is_in(major) {
        true => ", 'failover', failover, 'synced', synced",
        // Before version 17, pgstead copies every persistent logical slot, so each counts as a failover slot.
        false => ", 'failover', slot_type = 'logical' AND NOT temporary AND current_setting('wal_level') = 'logical'",
    };
    // From version 16, a separate column shows that a logical slot was invalidated because its catalog rows or its WAL were removed.
    let lost = match () {
        () if majors::SLOT_SYNC.is_in(major) => "(wal_status = 'lost' OR invalidation_reason IS NOT NULL)",
        () if majors::STANDBY_DECODING.is_in(major) => "(wal_status = 'lost' OR coalesce(conflicting, false))",
        () => "coalesce(wal_status = 'lost', false)",
    };
    // Leave placeholder slots, which only reserve room for members' slots, out of the list of slots and out of the slot limit.
    format!(
        "WITH there AS (SELECT * FROM pg_replication_slots WHERE NOT {IS_PLACEHOLDER}) \
         SELECT json_build_object('budget_mb', \
           pg_size_bytes(current_setting('max_slot_wal_keep_size')) >> 20, \
         'slots_max', current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots WHERE {IS_PLACEHOLDER}), \
         'senders_max', current_setting('max_wal_senders')::int, \
         'version', current_setting('server_version_num')::int, \
         'logical', current_setting('wal_level') = 'logical', \
         'total', (SELECT count(*) FROM there), 'recovering', pg_is_in_recovery(), \
         'slots', (SELECT coalesce(json_agg(slot ORDER BY lost DESC, kept DESC NULLS LAST), '[]') FROM \
           (SELECT lost, kept, json_build_object('name', slot_name, 'kind', slot_type, 'database', database, \
              'plugin', plugin, 'ahead', CASE WHEN pg_is_in_recovery() THEN false \
                ELSE coalesce(confirmed_flush_lsn > pg_current_wal_flush_lsn(), false) END, 'active', active, 'temporary', temporary, 'lost', lost, 'retained', kept, 'rows_age', \
              CASE WHEN coalesce(xmin, catalog_xmin) IS NOT NULL THEN greatest(0, age(xmin), age(catalog_xmin)) END{newer}) AS slot \
            FROM (SELECT *, coalesce({lost}, false) AS lost, CASE WHEN restart_lsn IS NOT NULL THEN greatest(0, \
              pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END, \
              restart_lsn))::bigint END AS kept FROM there) AS all_of_them \
            ORDER BY lost DESC, kept DESC NULLS LAST, slot_name LIMIT {SLOTS_SHOWN_MAX}) AS shown))"
    )
}

impl Instance {
    /// Lists the slots of a running Postgres. The query takes a millisecond.
    pub async fn slots(&self) -> Result<SlotsSeen, InstanceError> {
        let doing = "inspect the replication slots";
        let statement = statement(self.config().major);
        let answer = self.query_periodically(doing, &[&statement], BRIEF_QUERY_TIME_MAX).await?;
        let answer = answer.into_iter().next().flatten().unwrap_or_default();
        let mut row: Row = serde_json::from_str(&answer)
            .map_err(|error| InstanceError::SqlAnswer { doing, answer: format!("{answer}: {error}") })?;
        if row.recovering {
            self.mark_copies(&mut row.slots);
        }
        // A `max_slot_wal_keep_size` of -1 means no limit.
        let budget = u64::try_from(row.budget_mb).ok().map(|mb| pgstead_types::Bytes(mb << 20));
        Ok(SlotsSeen {
            budget,
            slots: row.slots,
            total: row.total,
            slots_max: Some(row.slots_max),
            senders_max: Some(row.senders_max),
            logical: Some(row.logical),
            version: Some(row.version),
            revision: 0,
        })
    }
}
