//! A restored backup becomes a member's data. Postgres replays and checks it in single-user mode: no client connects, and no
//! subscription or scheduled job of the source runs.

use crate::atomic_files::{self, Survives};
use crate::instance::config::postgresql_conf::conf_path;
use crate::instance::config::settings_check::extract_error_text;
use crate::instance::connection::session_options;
use crate::instance::data_directory::{create_data_directory, mark_complete, mark_partial};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::handle::applied_config::DynamicConfig;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::wal::timelines;
use crate::instance::wal::wal_directory::link_wal_directory;
use crate::instance::{Instance, InstanceError};
use crate::postgres_programs::Program;
use crate::run::{Output, RunError};
use pgstead_nofollow as fs;
use pgstead_types::Position;
use pgstead_types::report::{ClientAccess, DataSeen};
use serde::{Deserialize, Serialize};
use std::sync::PoisonError;
use std::time::Duration;

/// The time limit for replaying a restored backup. It is practically unlimited, because the duration depends on the amount of WAL. The
/// caller cancels a replay by dropping the future.
const SINGLE_USER_TIME_MAX: Duration = Duration::from_hours(7 * 24);

const PREPARED: &str = "max_prepared_transactions";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Replayed {
    Whole,
    /// Replay stopped because the source raised `max_prepared_transactions` after the backup. The next replay uses the higher value.
    InPart,
}

impl Instance {
    /// Makes an empty data directory that is marked as unfinished, for the caller to fill.
    pub async fn begin_restore(&self) -> Result<(), InstanceError> {
        if self.data_seen(None).await != DataSeen::Absent {
            return Err(InstanceError::DataExists { data_dir: self.config().data_dir.clone() });
        }
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        mark_partial(&self.config(), "restore").await?;
        create_data_directory(&self.config()).await?;
        link_wal_directory(&self.config()).await?;
        self.note_restore().await
    }

    /// Marks a snapshot that has got the WAL of a restore as that restore's unfinished data.
    pub async fn mark_restoring(&self) -> Result<(), InstanceError> {
        // Unfinished data without the note would be discarded.
        self.note_restore().await?;
        mark_partial(&self.config(), "restore").await
    }

    async fn note_restore(&self) -> Result<(), InstanceError> {
        let config = self.config();
        on_disk("write", &config.restore_note(), move || {
            atomic_files::replace_json(&config.restore_note(), &config.incarnation, config.owner(), Survives::PowerLoss)
        })
        .await
    }

    /// True if the data directory holds an interrupted restore of this incarnation, which can be resumed. Kills a replay that still runs
    /// there.
    pub async fn take_over_restore(&self) -> Result<bool, InstanceError> {
        let config = self.config();
        if !fs::exists(config.marker()) {
            return Ok(false);
        }
        kill_leftover_programs(&self.config()).await?;
        self.must_be_down().await?;
        // Remove `postmaster.pid`, because after a reboot its pid may belong to another program.
        let lock = config.data_dir.join("postmaster.pid");
        atomic_files::remove(&lock).map_err(InstanceError::file("remove", &lock))?;
        Ok(atomic_files::read_json(&config.restore_note()).is_ok_and(|noted| noted == Some(config.incarnation)))
    }

    /// True if all files are restored and replay has not finished. Postgres removes `recovery.signal` before it begins a new timeline.
    pub fn awaits_replay(&self) -> bool {
        ["global/pg_control", "recovery.signal"].iter().all(|name| fs::exists(self.config().data_dir.join(name)))
    }

    /// Replays all WAL in `pg_wal`. Postgres takes any unreadable record for the end of WAL, so this checks that replay ended exactly at
    /// `stop`.
    pub async fn replay_restored(&self, stop: Position) -> Result<Replayed, InstanceError> {
        let config = self.config();
        let mut floors = ControlData::read(&config).await?.floors;
        {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            // An earlier replay may have found that `max_prepared_transactions` must be higher than the control file says.
            if let Some((own, found)) = floors.get_mut(PREPARED).zip(applied.floors.get(PREPARED)) {
                *own = (*own).max(*found);
            }
            applied.floors.clone_from(&floors);
        }
        self.write_config(DynamicConfig::at_start(ClientAccess::Holding), true).await?;
        let timeline = format!("recovery_target_timeline={}", stop.timeline);
        let settings = [
            &timeline,
            "restore_command=exit 1",
            "hot_standby=off",
            "recovery_init_sync_method=syncfs",
            "recovery_min_apply_delay=0",
        ];
        if let Err(error) = self.run_single_user("replay the WAL", "template1", &settings, "").await {
            let now = ControlData::read(&config).await?.floors;
            if now.get(PREPARED) <= floors.get(PREPARED) {
                return Err(error);
            }
            self.applied.lock().unwrap_or_else(PoisonError::into_inner).floors = now;
            return Ok(Replayed::InPart);
        }
        let pg_wal = config.pg_wal();
        let fork =
            on_disk("read", &pg_wal.clone(), move || timelines::read_fork(&pg_wal, stop.timeline.next())).await?;
        match fork.filter(|fork| fork.parent == stop.timeline).map(|fork| fork.at).unwrap_or_default() {
            found if found == stop.lsn => Ok(Replayed::Whole),
            found => Err(InstanceError::RestoredElsewhere { found, expected: stop.lsn }),
        }
    }

    /// Marks the restored data directory as complete and as this member's. A standby replays the restored WAL when it starts.
    pub async fn complete_restore(&self) -> Result<(), InstanceError> {
        let config = self.config();
        on_disk("complete", &config.data_dir.clone(), move || {
            atomic_files::remove(&config.restore_note())?;
            atomic_files::remove(&config.data_dir.join("recovery.signal"))
        })
        .await?;
        mark_complete(&self.config()).await.map(drop)
    }

    pub(crate) async fn run_single_user(
        &self,
        doing: &str,
        database: &str,
        settings: &[&str],
        statements: &str,
    ) -> Result<Output, InstanceError> {
        let config = self.config();
        let (data_dir, conf) =
            (config.data_dir.to_string_lossy(), format!("config_file={}", conf_path(&self.config()).display()));
        let mut args = ["--single", "-D", &data_dir].map(str::to_string).to_vec();
        let own = session_options::settings(config.major, session_options::LoginRole::Superuser);
        let own = own.filter(|(name, _)| *name != "role").map(|(name, value)| format!("{name}={value}"));
        let strict = [&conf, "exit_on_error=on", "log_min_error_statement=panic"];
        for setting in own.chain(strict.iter().chain(settings).map(ToString::to_string)) {
            args.extend(["-c".to_string(), setting]);
        }
        args.extend(["--", database].map(str::to_string));
        let run = config.programs().command(Program::Postgres, args).stdin(statements.into());
        match run.deadline(SINGLE_USER_TIME_MAX).output().await {
            Err(RunError::Failed { stderr, .. }) => {
                Err(InstanceError::SingleUserMode { doing: doing.to_string(), why: extract_error_text(&stderr) })
            }
            ended => Ok(ended?),
        }
    }
}
