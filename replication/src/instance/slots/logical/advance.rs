//! Keeps a standby's copies of logical slots in step with the leader, on Postgres 15 and 16. It advances each copy to the position of the
//! leader's slot, drops copies of dropped slots, and updates their readiness.

use super::readiness::{Leader, Readiness, Slot, TrackedCopies, calc_readiness, last_rewriting, logical_slots};
use crate::instance::connection::local_sql::{BRIEF_QUERY_TIME_MAX, Sql, first_columns};
use crate::instance::handle::background_work::Pace;
use crate::instance::handle::upstream_source::{UpstreamSource, try_connect_to_source};
use crate::instance::{Instance, InstanceError};
use pgstead_types::report::Upstream;
use pgstead_types::slots::can_copy_slots;
use pgstead_types::{Lsn, Tick};
use serde::Deserialize;
use std::sync::PoisonError;
use std::time::Duration;

/// The time limit for one `pg_replication_slot_advance`, which decodes from the start of the slot's oldest open transaction. No other work
/// waits for it.
const ADVANCE_TIME_MAX: Duration = Duration::from_secs(60);
/// How long a standby keeps advancing one copied logical slot before the other slots get their turn.
const STEPS_TIME: Duration = Duration::from_secs(10);
/// The most WAL that one call advances a slot by. An interrupted call loses all its progress.
const STEP_BYTES: u64 = 128 << 20;
/// The longest pause between advances of a slot. Decoding occupies a CPU core, and may fail again.
const PAUSE_MAX: Duration = Duration::from_secs(60);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The pause before a slot is advanced again. It limits decoding to a quarter of a core, and doubles with each consecutive failure.
fn calc_pause(failures: u32, took: Duration) -> Duration {
    let pause = match failures.checked_sub(1) {
        None => took * 3,
        Some(again) => PAUSE_AFTER_FAILURE * 2_u32.saturating_pow(again.min(6)),
    };
    pause.min(PAUSE_MAX)
}

/// The leader's answer about its role, its version, and the catalog rows that it retains for this member.
#[derive(Deserialize)]
struct LeaderRow {
    primary: bool,
    settled: bool,
    version: u32,
    held: Option<u32>,
    stream: Option<String>,
    rewritings: Vec<String>,
}

impl Instance {
    /// Advances this standby's copies of logical slots to the leader's positions, and drops those that the leader no longer has. Then it
    /// records which copies a consumer could continue from. This may take long, so run it in the background.
    pub async fn sync_slot_copies(&self, source: &UpstreamSource) -> Result<(), InstanceError> {
        let Some(mut note) = self.copies_under(source.of).await? else { return Ok(()) };
        if note.copies.is_empty() {
            return Ok(());
        }
        let config = self.config();
        let sql = Sql::connect(&config).await?;
        if source.of.relay.is_some() {
            return self.drop_all(&sql, source.of, note, &Leader::default()).await;
        }
        let version = sql.value("ask for its version", "SHOW server_version_num").await?;
        let leader = self.ask_leader(source).await?;
        let versions = [version.and_then(|text| text.parse().ok()).unwrap_or_default(), leader.version];
        if versions.iter().any(|version| can_copy_slots(*version).is_err()) {
            return self.drop_all(&sql, source.of, note, &leader).await;
        }
        if !leader.settled {
            note.forget();
            return self.save_readiness(source.of, note).await;
        }
        note.note_stream(leader.stream.as_deref());
        for slot in noted_slots(&sql, config.major, &note).await? {
            let before = note.copies.entry(slot.name.clone()).or_default();
            match leader.slot_of(&slot) {
                Some(original) if !slot.lost => {
                    let read = self.advance_paced(&slot, original.confirmed, before.read).await;
                    before.read = before.read.max(read);
                }
                Some(_) => {}
                None if before.is_dropped_without_original(config.major) => drop_slot(&sql, &slot.name).await?,
                None => {}
            }
        }
        let there = noted_slots(&sql, config.major, &note).await?;
        let readiness = |slot: &Slot| {
            let before = note.copies.get(&slot.name).copied().unwrap_or_default();
            // A standby's logical slot that the leader lacks counts as not ready for a failover. Such a slot is either kept from this
            // member's time as leader, or was in use and will be dropped by the next call.
            let unknown = Readiness { left: before.left, ..Readiness::default() };
            let readiness =
                leader.slot_of(slot).map_or(unknown, |original| calc_readiness(before, slot, original, &leader));
            if readiness.ready != before.ready {
                tracing::info!(slot = %slot.name, ready = readiness.ready, confirmed = %slot.confirmed,
                    "the known state of a copied slot has changed");
            }
            (slot.name.clone(), readiness)
        };
        note.copies = there.iter().map(readiness).collect();
        self.save_readiness(source.of, note).await
    }

    /// Drops a standby's copies of logical slots when they cannot be advanced, because they would retain WAL and catalog rows for nothing.
    async fn drop_all(
        &self,
        sql: &Sql,
        of: Upstream,
        mut note: TrackedCopies,
        leader: &Leader,
    ) -> Result<(), InstanceError> {
        let major = self.config().major;
        for (name, readiness) in &note.copies {
            if readiness.is_dropped_without_original(major) || leader.slots.contains_key(name) {
                drop_slot(sql, name).await?;
            }
        }
        let there = noted_slots(sql, major, &note).await?;
        note.forget();
        note.copies.retain(|name, _| there.iter().any(|slot| slot.name == *name));
        self.save_readiness(of, note).await
    }

    async fn ask_leader(&self, source: &UpstreamSource) -> Result<Leader, InstanceError> {
        let config = self.config();
        let doing = "ask the leader for its logical slots";
        // Read the retained `catalog_xmin` before the slots, so that it is known to be in force when the slots are read.
        let text = format!(
            "SELECT json_build_object('primary', NOT pg_is_in_recovery(), 'settled', {SETTLED}, \
               'version', current_setting('server_version_num')::int, 'held', catalog_xmin::text::bigint, \
               'stream', active_pid || ' ' || extract(epoch FROM pg_postmaster_start_time()), \
               'rewritings', (SELECT coalesce(json_agg(name), '[]') FROM pg_ls_dir('pg_logical/mappings', true, false) AS name)) \
             FROM (VALUES (1)) AS one LEFT JOIN pg_replication_slots ON slot_name = '{}'; {}",
            config.incarnation,
            logical_slots(config.major)
        );
        let asking = async {
            let leader = try_connect_to_source(&self.config(), source).await?;
            leader.simple_query(&text).await.map_err(InstanceError::sql(doing))
        };
        let too_slow = |_| InstanceError::SqlTooSlow { doing, waited: BRIEF_QUERY_TIME_MAX * 4 };
        let messages = tokio::time::timeout(BRIEF_QUERY_TIME_MAX * 4, asking).await.map_err(too_slow)??;
        let mut rows = first_columns(messages).into_iter();
        let said = rows.next().flatten().unwrap_or_default();
        let said: LeaderRow = serde_json::from_str(&said)
            .map_err(|error| InstanceError::SqlAnswer { doing, answer: format!("{said}: {error}") })?;
        if !said.primary {
            return Err(InstanceError::NotAPrimary);
        }
        let slots = slots_in(rows.collect())?;
        Ok(Leader {
            settled: said.settled,
            version: said.version,
            held: said.held,
            stream: said.stream,
            rewritten: last_rewriting(&said.rewritings),
            slots: slots.into_iter().map(|slot| (slot.name.clone(), slot)).collect(),
        })
    }

    /// Advances a standby's copy of a logical slot in steps, up to the leader's slot or the standby's replay position, unless the slot was
    /// advanced too recently. Returns the LSN up to which its WAL was decoded. Returns `None` if nothing was decoded, for example because
    /// the copy is ahead or lacks its WAL. A copy that was decoded up to `read` and need not move is skipped.
    async fn advance_paced(&self, slot: &Slot, upto: Lsn, read: Option<Lsn>) -> Option<Lsn> {
        let begun = Tick::now();
        let was_read = read.is_some_and(|read| slot.confirmed <= read);
        let pace = self.paces.lock().unwrap_or_else(PoisonError::into_inner).get(&slot.name).copied();
        if (was_read && upto <= slot.confirmed) || pace.is_some_and(|pace| begun < pace.not_before) {
            return None;
        }
        let mut reached = was_read.then_some(slot.confirmed);
        let moved = self.advance(slot, upto, begun, &mut reached).await;
        let failures = match &moved {
            Ok(()) => 0,
            Err(error) => {
                tracing::debug!(%error, slot = %slot.name, "a copied slot cannot be advanced now");
                pace.map_or(0, |pace| pace.failures).saturating_add(1)
            }
        };
        let now = Tick::now();
        let pace = Pace { failures, not_before: now + calc_pause(failures, now.since(begun)) };
        self.paces.lock().unwrap_or_else(PoisonError::into_inner).insert(slot.name.clone(), pace);
        reached
    }

    async fn advance(
        &self,
        slot: &Slot,
        upto: Lsn,
        begun: Tick,
        reached: &mut Option<Lsn>,
    ) -> Result<(), InstanceError> {
        // Before version 17, a logical slot can only be advanced from its own database.
        let sql = Sql::try_connect_to(&self.config(), slot.what.0.as_deref().unwrap_or("postgres")).await?;
        let doing = "advance a copied slot";
        while reached.is_none_or(|reached| reached < upto) && Tick::now().since(begun) < STEPS_TIME {
            let text = step(&slot.name, upto, reached.is_some());
            let answer = sql.values_within(doing, &text, ADVANCE_TIME_MAX + BRIEF_QUERY_TIME_MAX).await?;
            let Some(end) = answer.into_iter().next().flatten() else { break };
            let end = end.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer: end })?;
            if reached.replace(end) == Some(end) {
                break;
            }
        }
        Ok(())
    }
}

/// An SQL expression that is true on a leader that has dropped all possibly incomplete copies of logical slots from its time as standby.
pub const SETTLED: &str = "coalesce(current_setting('pgstead.slots_settled', true) = 'on', false)";

/// SQL that advances a logical slot a limited distance towards `upto`, and returns no row if the slot cannot move. Unless `was_read` is
/// set, it also advances a slot that is at `upto` already, to prove that the slot's WAL can be decoded.
fn step(name: &str, upto: Lsn, was_read: bool) -> String {
    let from = if was_read { ">" } else { ">=" };
    format!(
        "SET statement_timeout = {}; \
         SELECT (pg_replication_slot_advance(slot_name, target)).end_lsn FROM pg_replication_slots, \
           LATERAL (SELECT least(confirmed_flush_lsn + {STEP_BYTES}, '{upto}'::pg_lsn, pg_last_wal_replay_lsn()) AS target) AS reached \
         WHERE slot_name = '{name}' AND NOT active AND pg_is_in_recovery() AND target {from} confirmed_flush_lsn",
        ADVANCE_TIME_MAX.as_millis()
    )
}

async fn noted_slots(sql: &Sql, major: u16, note: &TrackedCopies) -> Result<Vec<Slot>, InstanceError> {
    let mut slots = slots_in(sql.values("inspect the copied slots", &logical_slots(major)).await?)?;
    slots.retain(|slot| note.copies.contains_key(&slot.name));
    Ok(slots)
}

pub(crate) fn slots_in(rows: Vec<Option<String>>) -> Result<Vec<Slot>, InstanceError> {
    let doing = "inspect the logical slots";
    let slot = |text: String| {
        serde_json::from_str(&text)
            .map_err(|error| InstanceError::SqlAnswer { doing, answer: format!("{text}: {error}") })
    };
    rows.into_iter().flatten().map(slot).collect()
}

/// Drops a copy of a slot, but only while Postgres is in recovery. After a promotion, the slot may be valid and needed.
async fn drop_slot(sql: &Sql, name: &str) -> Result<(), InstanceError> {
    let text = format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots \
         WHERE slot_name = '{name}' AND slot_type = 'logical' AND NOT active AND pg_is_in_recovery()"
    );
    sql.values("drop a copied slot", &text).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_or_failing_slot_is_advanced_less_often() {
        let second = Duration::from_secs(1);
        let pauses = [1, 2, 3, 6, 7, 1000].map(|failures| calc_pause(failures, second).as_secs());
        assert_eq!(pauses, [1, 2, 4, 32, 60, 60]);
        assert_eq!(calc_pause(0, second), second * 3);
        assert_eq!(calc_pause(0, second * 40), PAUSE_MAX);
    }

    #[test]
    fn decoded_wal_is_not_decoded_again_and_a_primary_is_not_touched() {
        let text = step("warehouse", Lsn(100), true);
        assert!(text.contains("target > confirmed_flush_lsn") && text.contains("AND pg_is_in_recovery()"), "{text}");
        assert!(step("warehouse", Lsn(100), false).contains("target >= confirmed_flush_lsn"));
    }
}
