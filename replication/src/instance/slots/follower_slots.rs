//! The role of outside followers, and their slots. Every member has each follower's slot, so a follower can go on at any member.

use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceError};
use pgstead_types::Lsn;
use pgstead_types::followers::{FOLLOWER_ROLE, FOLLOWER_SLOT_PREFIX, FollowersSeen};
use std::collections::BTreeSet;

const WAL_END: &str = "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END";

impl Instance {
    /// Creates or repairs the role. It does nothing on a standby.
    pub async fn ensure_follower_role(&self) -> Result<(), InstanceError> {
        let doing = "maintain the followers' role";
        let needed = format!(
            "SELECT CASE WHEN oid IS NULL THEN 'CREATE' ELSE 'ALTER' END || ' ROLE {FOLLOWER_ROLE} LOGIN REPLICATION' \
             FROM (VALUES (1)) AS one LEFT JOIN pg_roles ON rolname = '{FOLLOWER_ROLE}' \
             WHERE NOT pg_is_in_recovery() AND (rolcanlogin AND rolreplication) IS NOT TRUE"
        );
        for statement in self.query_briefly(doing, &needed).await?.into_iter().flatten() {
            self.query_briefly(doing, &statement).await?;
        }
        Ok(())
    }

    pub async fn observe_followers(&self) -> Result<FollowersSeen, InstanceError> {
        let doing = "inspect the followers' slots";
        let text = format!(
            "SELECT json_build_object('has_role', to_regrole('{FOLLOWER_ROLE}') IS NOT NULL, 'wal_end', {WAL_END}, \
               'slots', coalesce(json_agg(json_build_object('name', slot_name, 'restart_lsn', restart_lsn, \
                 'sender', application_name, 'flushed', flush_lsn, 'replayed', replay_lsn)), '[]')) \
             FROM pg_replication_slots LEFT JOIN pg_stat_replication ON pid = active_pid AND usename = '{FOLLOWER_ROLE}' \
             WHERE starts_with(slot_name, '{FOLLOWER_SLOT_PREFIX}')"
        );
        let answer = self.query_briefly(doing, &text).await?.pop().flatten().unwrap_or_default();
        serde_json::from_str(&answer).map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }

    /// Creates the slot, or recreates it if it has lost its WAL. An idle slot then releases the WAL before `received`.
    pub async fn ensure_follower_slot(&self, name: &str, received: Lsn) -> Result<(), InstanceError> {
        let slot = format!("FROM pg_replication_slots WHERE slot_name = '{name}'");
        // A follower that has moved to another member leaves its `xmin` here, and only a new slot has none. A new slot begins at the last
        // checkpoint, so the follower must have passed that.
        let text = format!(
            "SELECT pg_drop_replication_slot(slot_name) {slot} AND NOT active AND (wal_status = 'lost' OR restart_lsn IS NULL \
               OR (coalesce(xmin, catalog_xmin) IS NOT NULL AND (pg_control_checkpoint()).redo_lsn <= '{received}')); \
             SELECT pg_create_physical_replication_slot('{name}', true) WHERE NOT EXISTS (SELECT {slot}); \
             SELECT pg_replication_slot_advance(slot_name, '{received}') {slot} AND NOT active \
               AND restart_lsn < least('{received}', {WAL_END})"
        );
        self.query_briefly("keep WAL for a follower", &text).await.map(drop)
    }

    /// Drops the followers' slots except `kept`, and ends their streams. It runs no query unless `pg_replslot` has such a slot.
    pub async fn drop_follower_slots(&self, kept: &BTreeSet<String>) -> Result<(), InstanceError> {
        let directory = self.config().data_dir.join("pg_replslot");
        let list = {
            let directory = directory.clone();
            move || pgstead_nofollow::read_dir(directory)?.collect::<Result<Vec<_>, _>>()
        };
        for entry in on_disk("read", &directory, list).await? {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_slot_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            if is_slot_name && name.starts_with(FOLLOWER_SLOT_PREFIX) && !kept.contains(&name) {
                let slot = format!("FROM pg_replication_slots WHERE slot_name = '{name}'");
                let text = format!(
                    "SELECT pg_terminate_backend(active_pid) {slot}; SELECT pg_drop_replication_slot(slot_name) {slot}"
                );
                self.query_briefly("drop a follower's slot", &text).await?;
            }
        }
        Ok(())
    }
}
