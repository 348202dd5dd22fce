//! Starts, stops and fences Postgres. Every start is as a standby without an upstream, so a primary exists only after a promotion in a
//! recorded epoch (`docs/decisions/0004-every-start-is-a-standby-start.md`).

use super::shared_buffers;
use crate::atomic_files::{self, Survives};
use crate::guard::{GuardClient, GuardError, GuardPaths, StopMode};
use crate::instance::archive::stable_paths;
use crate::instance::config::alter_system;
use crate::instance::config::postgresql_conf::conf_path;
use crate::instance::connection::local_sql::{NoConnection, Sql};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::promotion_file::forget_promotion;
use crate::instance::handle::applied_config::{DynamicConfig, SyncNames};
use crate::instance::handle::processes::{
    end_leftover_upgrade, kill_leftover_programs, postgres_processes, takes_connections,
};
use crate::instance::handle::upstream_source::remove_upstream_certificates;
use crate::instance::wal::{timelines, unfinished_segment};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::run::tail_of;
use pgstead_types::record::SyncSet;
use pgstead_types::report::ClientAccess;
use pgstead_types::{Tick, Timeline};
use serde::{Deserialize, Serialize};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a start waits for Postgres before leaving it to the probe. Long recoveries are normal, while bad settings make the postmaster
/// exit within a second.
const WATCHED: Duration = Duration::from_secs(5);
/// During a start, pgstead tries to connect at this interval even if `postmaster.pid` does not show Postgres as ready.
const ASK_ANYWAY: Duration = Duration::from_secs(1);
/// How long the last process may take to exit after SIGKILL. Only a process that is stuck in the kernel, as on a dead disk, takes longer.
const FENCE_TIME_MAX: Duration = Duration::from_secs(30);
/// A shutdown waits for `archive_command` for a quarter of its deadline, and at most this long.
const ARCHIVER_TIME_MAX: Duration = Duration::from_secs(30);

/// The options for starting a member's Postgres as a standby.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StartAs {
    /// Whether clients are admitted after the start. With `Open`, they may connect and read as soon as the standby is consistent.
    pub access: ClientAccess,
    /// True if this is the cluster's only member, so that Postgres can start with an empty sync set.
    pub alone: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Started {
    /// The start did nothing, because Postgres was already running.
    Already,
    /// Postgres has started and accepts connections.
    Accepting,
    /// Postgres has started, but is still replaying WAL and accepts no connections yet.
    Recovering,
}

impl Instance {
    /// Starts Postgres as a standby without an upstream. No member may replicate from it, and it acknowledges no WAL.
    pub async fn start_standby(&self, start: StartAs) -> Result<Started, InstanceError> {
        let _changing = self.changing.lock().await;
        let config = self.config();
        let guard = self.ensure_fresh_guard().await?;
        if guard.status().await?.postmaster.is_some() {
            return Ok(Started::Already);
        }
        let identity = self.present_data().await?;
        if identity.incarnation != config.incarnation {
            let found = identity.incarnation;
            return Err(InstanceError::OtherIncarnation { found, expected: config.incarnation });
        }
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        forget_promotion(&self.config())?;
        self.gateway_role_seen.store(false, Ordering::Relaxed);
        std::mem::take(&mut *self.scanned.lock().unwrap_or_else(PoisonError::into_inner));
        remove_upstream_certificates(&self.config(), None)?;
        let settings = config.clone();
        let burned = on_disk("prepare a start in", &config.data_dir, move || {
            let data = |name: &str| settings.data_dir.join(name);
            atomic_files::replace(&data("standby.signal"), b"", settings.owner(), Survives::PowerLoss)?;
            // No Postgres process is left, so the pid in a stale `postmaster.pid` can only belong to another program.
            for left_over in ["postmaster.pid", "recovery.signal", "promote"] {
                atomic_files::remove(&data(left_over))?;
            }
            let socket = format!(".s.PGSQL.{}", settings.port);
            for left_over in [format!("{socket}.lock"), socket] {
                atomic_files::remove(&settings.run_file(&left_over))?;
            }
            timelines::remove_leading_burned(&settings.pg_wal())
        })
        .await?;
        if !burned.is_empty() {
            tracing::info!(?burned, "removed the placeholder timelines of a promotion that did not happen");
        }
        let mut dynamic = DynamicConfig::at_start(start.access);
        if start.alone {
            dynamic.sync_names = SyncNames::Set(SyncSet::default());
        }
        let control = self.control_data().await?;
        let (pg_wal, replayed) = (config.pg_wal(), control.timeline.max(control.recovered_timeline));
        let remove = move || unfinished_segment::remove(&pg_wal, replayed, control.segment_bytes);
        if let Some(segment) = on_disk("prepare a start in", &config.pg_wal(), remove).await? {
            tracing::info!(segment, "removed the unfinished first segment of a timeline");
        }
        {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            applied.floors = control.floors;
            applied.logical |= config.logical_replication || control.logical;
        }
        let applied = self.write_config(dynamic, true).await?;
        let conf = format!("config_file={}", conf_path(&self.config()).display());
        let mut args = ["-D", &config.data_dir.to_string_lossy(), "-c", &conf].map(str::to_string).to_vec();
        args.extend(alter_system::pinned_arguments());
        args.extend(stable_paths::publish(&config));
        self.enter_cgroup(&guard);
        let postmaster = config.programs().start_postmaster(&guard, args).await?;
        // The postmaster starts with the files just written, so they are in effect without a reload.
        self.note_seen(applied.generation)?;
        self.note_loaded(applied.generation)?;
        let begun = Tick::now();
        let mut ask_anyway = ASK_ANYWAY;
        loop {
            let waited = Tick::now().since(begun);
            // Also try to connect from time to time, because a full disk may keep Postgres from updating `postmaster.pid`.
            if waited >= ask_anyway || takes_connections(&self.config()).await {
                ask_anyway = waited + ASK_ANYWAY;
                match Sql::try_connect(&config).await {
                    Ok(sql) => {
                        self.keep(sql);
                        return Ok(Started::Accepting);
                    }
                    Err(NoConnection::Other(_)) if self.is_locked().await => return Ok(Started::Recovering),
                    Err(NoConnection::NotYet | NoConnection::Refused | NoConnection::Other(_)) => {}
                }
            }
            let (status, is_late) = (guard.status().await?, Tick::now().since(begun) > WATCHED);
            // The logging collector may write the reason after the postmaster has exited.
            if status.postmaster != Some(postmaster) && (status.tree_empty || is_late) {
                return Err(ended_at_start(&self.config()));
            }
            if is_late {
                return Ok(Started::Recovering);
            }
            crate::slowness::pause(Duration::from_millis(5)).await;
        }
    }

    /// A guard's container keeps the mounts from the guard's start. The daemon may have remounted the volume, so an idle guard is replaced.
    pub(crate) async fn ensure_fresh_guard(&self) -> Result<GuardClient, InstanceError> {
        if self.config().container.is_some()
            && let Some(idle) = self.guard_status().await?.filter(|status| status.tree_empty)
        {
            self.quit_guard().await?;
            self.ensure_guard().await?;
            *self.inherited_stop.lock().unwrap_or_else(PoisonError::into_inner) = idle.last_stop;
        }
        self.ensure_guard().await
    }

    pub(crate) fn enter_cgroup(&self, guard: &GuardClient) {
        if let Some(group) = &self.config().guard.cgroup
            && let Err(error) = crate::cgroup::enter(group, guard.process().pid)
        {
            // A member without resource limits is better than no member. The daemon moves Postgres into the cgroup later.
            tracing::warn!(group = %group.display(), %error, "Postgres starts outside its cgroup");
        }
    }

    /// Stops Postgres, and returns when no process is left. `Fast` writes a shutdown checkpoint and sends all WAL to the standbys. After
    /// the deadline the shutdown continues, and [`Instance::fence`] can end it. Does nothing if Postgres is down.
    pub async fn stop(&self, mode: StopMode, deadline: Duration) -> Result<(), InstanceError> {
        self.close_kept();
        let Some(guard) = self.guard_if_any().await else { return self.must_be_down().await };
        let begun = Tick::now();
        let mut events = self.guard_events();
        let buffers = if self.applied().leads { shared_buffers::hold(&guard).await } else { None };
        match guard.stop(mode).await {
            // The guard refuses a stop if no postmaster runs, which is fine here.
            Ok(()) | Err(GuardError::Refused { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let mut spares_archiver = true;
        loop {
            let status = guard.status().await?;
            if status.tree_empty {
                if let Some(buffers) = buffers {
                    shared_buffers::free_later(buffers);
                }
                return Ok(());
            }
            let waited = Tick::now().since(begun);
            // The next leader archives the rest.
            if spares_archiver
                && waited > ARCHIVER_TIME_MAX.min(deadline / 4)
                && let Some(postmaster) = status.postmaster
                && self.awaits_only_archiver(postmaster).await
            {
                spares_archiver = false;
                let _has_exited = guard.stop(StopMode::Immediate).await;
            }
            if waited > deadline {
                return Err(InstanceError::DidNotStop { waited });
            }
            // A guard event ends the wait early. The timeout covers events that are missed while the guard's connection is replaced.
            let _ = tokio::time::timeout(Duration::from_millis(50), events.recv()).await;
        }
    }

    /// Stops a standby whose logins wait for a lock. Without a session, only a stop proves that its clients and senders are gone.
    pub(super) async fn stop_locked(&self) -> Result<(), InstanceError> {
        match self.stop(StopMode::Fast, WATCHED).await {
            Err(InstanceError::DidNotStop { .. }) => self.fence().await,
            stopped => stopped,
        }
    }

    /// Removes the history files of timelines after `own` from a stopped standby whose WAL ends on `own`, so that it can follow any new
    /// leader. Does nothing unless the control file shows a standby, stopped cleanly or not, that has reached none of those timelines.
    pub async fn forget_timelines_after(&self, own: Timeline) -> Result<(), InstanceError> {
        self.must_be_down().await?;
        let control = self.control_data().await?;
        let recovering = ["shut down in recovery", "in archive recovery"].contains(&control.state.as_str());
        if !recovering || control.timeline.max(control.recovered_timeline) > own {
            return Ok(());
        }
        let pg_wal = self.config().pg_wal();
        let removed =
            on_disk("remove histories in", &pg_wal.clone(), move || timelines::remove_after(&pg_wal, own)).await?;
        if !removed.is_empty() {
            tracing::info!(?removed, "removed the history files of timelines for which there is no WAL");
        }
        Ok(())
    }

    /// Sends SIGKILL to every Postgres process until none is left. If no guard runs, it starts one to do this.
    pub async fn fence(&self) -> Result<(), InstanceError> {
        self.close_kept();
        if self.guard_if_any().await.is_none() && postgres_processes(&self.config())?.is_empty() {
            return Ok(());
        }
        match self.ensure_guard().await?.fence(FENCE_TIME_MAX).await {
            // The guard died since the last request, so a new guard kills the processes that it left.
            Err(GuardError::Lost) => Ok(self.ensure_guard().await?.fence(FENCE_TIME_MAX).await?),
            done => Ok(done?),
        }
    }

    /// Makes the guard exit. This is for a stopped member that is being removed.
    pub async fn release_guard(&self) -> Result<(), InstanceError> {
        end_leftover_upgrade(&self.config()).await?;
        // A guard with a running Postgres refuses. That must come first, because a postmaster looks like a leftover program.
        self.quit_guard().await?;
        stable_paths::withdraw(&self.config());
        if self.config().container.is_some() {
            kill_leftover_programs(&self.config()).await?;
        }
        Ok(())
    }

    /// Stops the guard, and kills leftover programs such as `pg_rewind`. Fails if Postgres runs. The daemon calls this before it changes
    /// the member's OS user or container, or remounts its volume.
    pub async fn leave_surroundings(&self) -> Result<(), InstanceError> {
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        self.quit_guard().await
    }

    async fn quit_guard(&self) -> Result<(), InstanceError> {
        if let Some(guard) = self.guard_if_any().await {
            guard.quit().await?;
        }
        *self.guard.lock().await = None;
        Ok(())
    }
}

pub(crate) fn ended_at_start(config: &InstanceConfig) -> InstanceError {
    InstanceError::EndedAtStart { log: tail_of(&GuardPaths::under(&config.run_dir).server_log) }
}
