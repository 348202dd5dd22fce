//! Reads whether a Postgres is idle and whether a stop would harm it, and keeps its `pg_wal` from growing with each sleep.

use super::unlogged_tables::count_unlogged;
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::own_logins::OwnLogins;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceError};
use pgstead_types::sleep::{AwakeReason, TIMELINES_KEPT};
use pgstead_types::{Lsn, Timeline};
use std::collections::BTreeSet;

/// Each reason with a query that has a row while it holds. A person's session as the superuser counts too.
const REASONS: [(AwakeReason, &str); 7] = [
    (
        AwakeReason::Sessions,
        "pg_stat_activity WHERE backend_type IN ('client backend', 'walsender') AND usename NOT IN ('pgstead_replication', 'pgstead_gateway') \
         AND NOT (application_name = 'pgstead' AND usename IN ('postgres', 'pgstead_superuser')) \
         AND application_name <> 'pgstead_login_check'",
    ),
    (AwakeReason::LogicalSlots, "pg_replication_slots WHERE slot_type = 'logical' AND NOT pg_is_in_recovery()"),
    (AwakeReason::Subscriptions, "pg_subscription WHERE subenabled"),
    (
        AwakeReason::Scheduler,
        "pg_settings WHERE name = 'shared_preload_libraries' AND setting ~ 'pg_cron|pg_partman_bgw|timescaledb'",
    ),
    (AwakeReason::PreparedTransactions, "pg_prepared_xacts"),
    (AwakeReason::Vacuum, "pg_stat_progress_vacuum"),
    (AwakeReason::Backup, "pg_replication_slots WHERE temporary UNION ALL SELECT FROM pg_stat_progress_basebackup"),
];

impl Instance {
    /// A number that changes with each login of a client, however short its session. It may be too low for a moment.
    pub async fn client_logins(&self, own: &OwnLogins) -> Result<i64, InstanceError> {
        let all = self.query_kept("count the logins", "SELECT sum(sessions) FROM pg_stat_database").await?;
        let all: Option<i64> = all.into_iter().flatten().next().and_then(|count| count.parse().ok());
        Ok(all.ok_or(InstanceError::NotRunning)? - own.count())
    }

    /// The reasons to stay awake that one cheap query shows.
    pub async fn awake_reasons(&self) -> Result<BTreeSet<AwakeReason>, InstanceError> {
        let text = REASONS.map(|(_, rows)| format!("SELECT EXISTS (SELECT FROM {rows})")).join("; ");
        let found = self.query_kept("look for reasons to stay awake", &text).await?;
        let holds = |at: &usize| found.get(*at).and_then(Option::as_deref) != Some("f");
        Ok((0..REASONS.len()).filter(holds).map(|at| REASONS[at].0).collect())
    }

    /// On a primary, looks for unlogged rows and used unlogged sequences. This logs in to every database.
    pub async fn unlogged_reason(&self) -> Result<Option<AwakeReason>, InstanceError> {
        let config = self.config();
        let unlogged = count_unlogged(&config, &Sql::connect(&config).await?).await?;
        let unchecked = (unlogged.unchecked > 0).then_some(AwakeReason::Unchecked);
        let sequences = (unlogged.sequences > 0).then_some(AwakeReason::UnloggedSequences);
        Ok((unlogged.tables > 0).then_some(AwakeReason::UnloggedRows).or(sequences).or(unchecked))
    }

    /// Whether a backend is still logging in. One that began before a reload uses the earlier `pg_hba.conf`.
    pub async fn has_logins_under_way(&self) -> Result<bool, InstanceError> {
        Ok(!self.backends_logging_in(&Sql::connect(&self.config()).await?).await?.is_empty())
    }

    /// On a primary, begins a new WAL segment and writes a checkpoint. Returns the end of the WAL, which is beyond every commit.
    ///
    /// Each promotion copies the current segment under its new timeline, and Postgres removes segments only by their number. Without the
    /// switch, an idle cluster would keep one more copy after each wake.
    pub async fn finish_wal(&self) -> Result<Lsn, InstanceError> {
        let sql = Sql::connect(&self.config()).await?;
        sql.value("switch the WAL segment", "SELECT pg_switch_wal()").await?;
        self.checkpoint().await?;
        let end = sql.value("read the end of the WAL", "SELECT pg_current_wal_flush_lsn()").await?;
        end.and_then(|end| end.parse().ok()).ok_or(InstanceError::NotRunning)
    }

    /// Removes the history files of timelines long before `current`. Each lists all earlier timelines, so their sum would grow with the
    /// square of the wakes. Recovery reads only the newest one.
    pub async fn remove_old_histories(&self, current: Timeline) -> Result<(), InstanceError> {
        let (pg_wal, oldest) = (self.config().pg_wal(), Timeline(current.0.saturating_sub(TIMELINES_KEPT)));
        on_disk("remove old histories in", &pg_wal.clone(), move || {
            let all = timelines::histories(&pg_wal)?;
            all.range(..=oldest)
                .try_for_each(|old| pgstead_nofollow::remove_file(pg_wal.join(timelines::history_name(*old))))
        })
        .await
    }
}
