//! Rewinds a diverged data directory to the leader's history with `pg_rewind`. `pg_checksums` needs the same clean stop, and runs from here too.

use super::checksums::set_checksums;
use super::linked_tablespaces::LinkedTablespaces;
use super::progress::percent_in;
use crate::guard::StopMode;
use crate::instance::config::postgresql_conf::conf_path;
use crate::instance::connection::local_sql::{STATEMENT_TIME_MAX, Sql, first_columns};
use crate::instance::data_directory::{mark_complete, mark_partial};
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::handle::upstream_source::{
    COPY_TIME_MAX, UpstreamSource, connect_to_source, remove_upstream_certificates, write_upstream_certificates,
};
use crate::instance::lifecycle::start_stop::{StartAs, ended_at_start};
use crate::instance::wal::fetch_after_rewind::{fetch_needed_wal, flushed_on, has_needed_wal};
use crate::instance::{Instance, InstanceError};
use crate::postgres_programs::Program;
use pgstead_types::majors;
use pgstead_types::report::{ClientAccess, DataIdentity};
use pgstead_types::{Incarnation, Lsn, Tick, Timeline};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time limit for the checkpoint on the leader, and for crash recovery before the rewind.
const SOURCE_TIME_MAX: Duration = Duration::from_secs(300);

/// The record's facts about where this member's WAL has diverged from the leader's, as input for a rewind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Divergence {
    /// The timeline of the leader's epoch.
    pub timeline: Timeline,
    /// The LSN at which the leader's history branches off this member's, if this member is known to have WAL beyond it.
    pub fork: Option<Lsn>,
}

/// How far a Postgres without an upstream must replay before it is stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplayUntil {
    /// Replay WAL until the data is consistent and Postgres accepts connections.
    Consistent,
    /// Replay all WAL on the member's disk.
    EndOfWal,
}

/// Temporarily configures the instance as the old incarnation that its data still belongs to, so that Postgres can start before a rewind.
/// Dropping this value restores the new incarnation.
struct RunAsOldIncarnation<'a> {
    instance: &'a Instance,
    wanted: Incarnation,
}

impl<'a> RunAsOldIncarnation<'a> {
    fn begin(instance: &'a Instance, present: Incarnation) -> Self {
        let wanted = instance.config().incarnation;
        instance.run_as(present);
        Self { instance, wanted }
    }
}
impl Drop for RunAsOldIncarnation<'_> {
    fn drop(&mut self) {
        self.instance.run_as(self.wanted);
    }
}

impl Instance {
    fn run_as(&self, incarnation: Incarnation) {
        let mut config = (*self.config()).clone();
        config.incarnation = incarnation;
        self.set_config(config);
    }

    /// Rewinds the data of an earlier incarnation to the leader's history, and assigns it to the configured incarnation. Postgres must be
    /// down. After an unclean shutdown, it is first started without an upstream and stopped cleanly. An error may leave the data marked as
    /// unfinished; the member must then be rebuilt.
    pub async fn rewind_from(
        &self,
        source: &UpstreamSource,
        divergence: Divergence,
        progress: CloneProgress<'_>,
    ) -> Result<DataIdentity, InstanceError> {
        let config = self.config();
        let identity = self.present_data().await?;
        if identity.incarnation == config.incarnation {
            return Ok(identity);
        }
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        self.shut_down_cleanly(identity.incarnation).await?;
        self.match_checksums(source, progress).await?;
        let leader = connect_to_source(&self.config(), source).await?;
        checkpoint_on(&leader, divergence.timeline).await?;
        let copied_from = flushed_on(&leader).await?;
        // Check that the leader has a free connection before marking the data. A `pg_rewind` that cannot log in changes nothing, but cannot
        // be told from one that failed halfway.
        let reserved_connection = connect_to_source(&self.config(), source).await?;
        mark_partial(&self.config(), "rewind").await?;
        // Before Postgres 17, `pg_rewind` takes the source's folded tablespaces for links, and expects the same of this side.
        let linked = if majors::REWIND_IN_PLACE_TABLESPACES.is_in(config.major) {
            None
        } else {
            Some(LinkedTablespaces::unfold(&config).await?)
        };
        write_upstream_certificates(&self.config(), source)?;
        drop(reserved_connection);
        let args = [
            "--target-pgdata",
            &config.data_dir.to_string_lossy(),
            "--source-server",
            &source.follow().rewind_conninfo(&config),
            "--config-file",
            &conf_path(&self.config()).to_string_lossy(),
            "--no-ensure-shutdown",
            "--progress",
        ]
        .map(str::to_string);
        let said_none = std::sync::atomic::AtomicBool::new(false);
        let on_line = |line: &str| {
            said_none.fetch_or(line.contains("no rewind required"), std::sync::atomic::Ordering::Relaxed);
            if let Some(percent) = percent_in(line) {
                progress(percent);
            }
        };
        let run = config.programs().command(Program::PgRewind, args);
        let rewound = run.on_line(&on_line).deadline(COPY_TIME_MAX).output().await;
        remove_upstream_certificates(&self.config(), None)?;
        let output = rewound?;
        if let Some(linked) = linked {
            linked.fold_into(vec![config.data_dir.clone()]).await?;
        }
        let none = said_none.into_inner() || output.stdout.contains("no rewind required");
        if let Some(fork) = divergence.fork.filter(|_| none) {
            return Err(InstanceError::RewindSkipped { fork });
        }
        if !none {
            fetch_needed_wal(&self.config(), &leader, copied_from).await?;
            has_needed_wal(&self.config()).await?;
        }
        mark_complete(&self.config()).await
    }

    /// `pg_rewind` takes the leader's control file, and keeps most of this member's pages. It does not notice if only the leader has
    /// checksums, and every page that it has kept would then count as damaged.
    async fn match_checksums(&self, source: &UpstreamSource, progress: CloneProgress<'_>) -> Result<(), InstanceError> {
        let (config, control) = (self.config(), self.control_data().await?);
        if control.has_checksums {
            return Ok(());
        }
        // Checksums from now on would only hide from `pg_rewind` that the WAL misses changes.
        if !control.logs_hints {
            return Err(InstanceError::HintsNotLogged);
        }
        let (leader, doing) = (connect_to_source(&config, source).await?, "ask whether the leader has checksums");
        let rows = tokio::time::timeout(
            crate::slowness::stretch(STATEMENT_TIME_MAX),
            leader.simple_query("SHOW data_checksums"),
        )
        .await
        .map_err(|_| InstanceError::SqlTooSlow { doing, waited: STATEMENT_TIME_MAX })?
        .map_err(InstanceError::sql(doing))?;
        drop(leader);
        match first_columns(rows).into_iter().flatten().any(|value| value == "off") {
            true => Ok(()),
            false => set_checksums(&config, true, progress).await,
        }
    }

    /// Gives the pages of a stopped member checksums. Dropping the future leaves usable data.
    pub async fn enable_checksums(&self, progress: CloneProgress<'_>) -> Result<(), InstanceError> {
        let identity = self.present_data().await?;
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        if self.control_data().await?.has_checksums {
            return Ok(());
        }
        self.shut_down_cleanly(identity.incarnation).await?;
        set_checksums(&self.config(), true, progress).await
    }

    /// Recovers and cleanly stops a crashed Postgres as a standby. `pg_rewind` would run crash recovery as a primary, which writes more
    /// diverged WAL and fails on a standby's data directory.
    async fn shut_down_cleanly(&self, present: Incarnation) -> Result<(), InstanceError> {
        let state = self.control_data().await?.state;
        if state == "shut down" || state == "shut down in recovery" {
            return Ok(());
        }
        self.replay_without_upstream(present, ReplayUntil::Consistent, SOURCE_TIME_MAX).await
    }

    /// Starts the data of incarnation `present` as a standby without an upstream, and stops it cleanly when replay has reached `until`.
    pub(crate) async fn replay_without_upstream(
        &self,
        present: Incarnation,
        until: ReplayUntil,
        time_max: Duration,
    ) -> Result<(), InstanceError> {
        let _back = RunAsOldIncarnation::begin(self, present);
        let stopped = async {
            self.start_standby(StartAs { access: ClientAccess::Holding, alone: false }).await?;
            let begun = Tick::now();
            while !self.has_replayed(until).await {
                if self.guard_status().await?.is_none_or(|now| now.postmaster.is_none()) {
                    return Err(ended_at_start(&self.config()));
                }
                if Tick::now().since(begun) > time_max {
                    return Err(InstanceError::StillReplaying);
                }
                crate::slowness::pause(Duration::from_millis(20)).await;
            }
            self.stop(StopMode::Fast, Duration::from_secs(60)).await
        }
        .await;
        if stopped.is_err() {
            self.fence().await?;
        }
        stopped
    }

    async fn has_replayed(&self, until: ReplayUntil) -> bool {
        match until {
            ReplayUntil::Consistent => Sql::try_connect(&self.config()).await.is_ok(),
            ReplayUntil::EndOfWal => matches!(self.position().await, Ok(Some(_))),
        }
    }
}

/// Runs a checkpoint on the leader and verifies its timeline. Right after a promotion, the leader's control file still shows the old
/// timeline, and `pg_rewind` would find nothing to do.
pub(super) async fn checkpoint_on(client: &tokio_postgres::Client, expected: Timeline) -> Result<(), InstanceError> {
    let doing = "write a checkpoint on the leader";
    tokio::time::timeout(SOURCE_TIME_MAX, client.simple_query("CHECKPOINT"))
        .await
        .map_err(|_| InstanceError::SqlTooSlow { doing, waited: SOURCE_TIME_MAX })?
        .map_err(InstanceError::sql(doing))?;
    let doing = "read the leader's control file";
    let rows = tokio::time::timeout(
        crate::slowness::stretch(STATEMENT_TIME_MAX),
        client.query_one("SELECT timeline_id FROM pg_control_checkpoint()", &[]),
    )
    .await
    .map_err(|_| InstanceError::SqlTooSlow { doing, waited: STATEMENT_TIME_MAX })?
    .map_err(InstanceError::sql(doing))?;
    let found = Timeline(rows.try_get::<_, i32>(0).map_err(InstanceError::sql(doing))?.cast_unsigned());
    if found == expected { Ok(()) } else { Err(InstanceError::SourceElsewhere { found, expected }) }
}
