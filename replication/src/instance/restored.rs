//! A restored backup becomes a member's data. Postgres replays and checks it in single-user mode: no client connects, and no
//! subscription or scheduled job of the source runs.

use super::applied::Shape;
use super::control::ControlData;
use super::{Instance, InstanceError, on_disk, own_words, timelines};
use crate::run::{Run, RunError};
use pgstead_types::Position;
use pgstead_types::report::{ClientAccess, DataSeen};
use std::sync::PoisonError;
use std::time::Duration;

/// Replay takes as long as the WAL is large; the caller ends it by dropping the future.
const ALONE_TIME_MAX: Duration = Duration::from_hours(7 * 24);

/// One statement per line. Sums and b-trees alone can look right in a restore that stopped too early; the heap does not.
const CHECKS: &str = "DROP EXTENSION IF EXISTS amcheck CASCADE\n\
    CREATE EXTENSION amcheck SCHEMA pg_catalog\n\
    DO $$ DECLARE fault record; BEGIN FOR fault IN WITH heaps AS MATERIALIZED (SELECT c.oid FROM pg_class c JOIN pg_am a ON a.oid = relam \
    WHERE amname = 'heap' AND relkind IN ('r', 'm', 't') AND relpersistence = 'p') SELECT oid::regclass AS name, blkno, msg \
    FROM heaps, verify_heapam(oid, on_error_stop => true) LOOP RAISE 'table %, block %: %', fault.name, fault.blkno, fault.msg; END LOOP; END $$\n\
    SELECT count(bt_index_check(c.oid)) FROM pg_class c JOIN pg_am a ON a.oid = relam JOIN pg_index ON indexrelid = c.oid \
    WHERE amname = 'btree' AND relkind = 'i' AND relpersistence = 'p' AND indisvalid AND indisready\n";

impl Instance {
    /// Makes an empty data folder that is marked as unfinished, for the caller to fill.
    pub async fn begin_restore(&self) -> Result<(), InstanceError> {
        if self.data_seen(None).await != DataSeen::Absent {
            return Err(InstanceError::DataExists { data_dir: self.config().data_dir.clone() });
        }
        self.must_be_down().await?;
        self.end_strays().await?;
        self.mark_partial("restore").await?;
        self.empty_data_folder().await?;
        self.link_new_log().await
    }

    /// Replays all WAL in the folder. Postgres takes any unreadable record for the end, so the end must be exactly `stop`.
    pub async fn replay_restored(&self, stop: Position) -> Result<(), InstanceError> {
        let config = self.config();
        let mut floors = ControlData::read(&config).await?.floors;
        loop {
            self.applied.lock().unwrap_or_else(PoisonError::into_inner).floors.clone_from(&floors);
            self.write_shape(Shape::at_start(ClientAccess::Holding), true).await?;
            let timeline = format!("recovery_target_timeline={}", stop.timeline);
            let settings = [
                &timeline,
                "restore_command=exit 1",
                "hot_standby=off",
                "recovery_init_sync_method=syncfs",
                "recovery_min_apply_delay=0",
            ];
            let Err(error) = self.run_alone("replay the WAL", "template1", &settings, "").await else { break };
            // The source may have raised max_prepared_transactions after the backup. Replay has put that into the control file.
            let now = ControlData::read(&config).await?.floors;
            if now.get("max_prepared_transactions") <= floors.get("max_prepared_transactions") {
                return Err(error);
            }
            floors = now;
        }
        let pg_wal = config.pg_wal();
        let fork =
            on_disk("read", &pg_wal.clone(), move || timelines::read_fork(&pg_wal, stop.timeline.next())).await?;
        match fork.filter(|fork| fork.parent == stop.timeline).map(|fork| fork.at).unwrap_or_default() {
            found if found == stop.lsn => Ok(()),
            found => Err(InstanceError::RestoredElsewhere { found, expected: stop.lsn }),
        }
    }

    /// Reads every table and b-tree of every database with amcheck. This changes the data, which is only good for deleting then.
    pub async fn check_restored(&self) -> Result<(), InstanceError> {
        let list = "SELECT json_agg(datname) AS names FROM pg_database WHERE datallowconn AND datconnlimit <> -2\n";
        let doing = "list the databases";
        let answer = self.run_alone(doing, "template1", &[], list).await?;
        let names = answer.split_once("names = \"").and_then(|(_, rest)| rest.split_once("\"\t"));
        let names: Option<Vec<String>> = names.and_then(|(json, _)| serde_json::from_str(json).ok());
        for database in names.ok_or(InstanceError::SqlAnswer { doing, answer })? {
            // Only a prepared transaction can hold a lock here, and nobody would end it.
            self.run_alone(
                &format!("check database {database}"),
                &database,
                &["lock_timeout=10s", "fsync=off"],
                CHECKS,
            )
            .await?;
        }
        Ok(())
    }

    /// From here on it is this member's data.
    pub async fn complete_restore(&self) -> Result<(), InstanceError> {
        self.mark_complete().await.map(drop)
    }

    async fn run_alone(
        &self,
        doing: &str,
        database: &str,
        settings: &[&str],
        statements: &str,
    ) -> Result<String, InstanceError> {
        let config = self.config();
        let (data_dir, conf) =
            (config.data_dir.to_string_lossy(), format!("config_file={}", self.conf_path().display()));
        let mut args = ["--single", "-D", &data_dir].map(str::to_string).to_vec();
        let own = super::own_sessions::settings(config.major, super::own_sessions::Who::Superuser);
        let own = own.filter(|(name, _)| *name != "role").map(|(name, value)| format!("{name}={value}"));
        let strict = [&conf, "exit_on_error=on", "log_min_error_statement=panic"];
        for setting in own.chain(strict.iter().chain(settings).map(ToString::to_string)) {
            args.extend(["-c".to_string(), setting]);
        }
        args.extend(["--", database].map(str::to_string));
        let run = Run::new(&config.program("postgres"), args).run_as(config.owner()).stdin(statements.into());
        match run.deadline(ALONE_TIME_MAX).output().await {
            Err(RunError::Failed { stderr, .. }) => {
                Err(InstanceError::Alone { doing: doing.to_string(), why: own_words(&stderr) })
            }
            ended => Ok(ended?.stdout),
        }
    }
}
