//! Stops a standby's replication from its upstream, and verifies that it has stopped. A member does this before it gives a promise.

use crate::instance::clients::terminate::{Senders, end_senders};
use crate::instance::connection::local_sql::NoConnection;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::processes::postgres_processes;
use crate::instance::handle::upstream_source::remove_upstream_certificates;
use crate::instance::{Instance, InstanceError};
use crate::proc::{self, ProcessId};
use pgstead_types::Tick;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::Signal;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::time::Duration;

/// How long a WAL receiver or the slot synchronization worker may take to exit after SIGTERM. A receiver flushes its WAL first, so a stuck
/// disk delays it.
const RECEIVER_TIME_MAX: Duration = Duration::from_secs(10);

/// The word that identifies a WAL receiver in a process title such as `postgres: <cluster_name>: walreceiver streaming 0/3000148`.
/// `cluster_name` is the incarnation, so it cannot contain this word.
const RECEIVER: &str = "walreceiver";
const SLOT_WORKER: &str = "slotsync worker";

/// The steps of [`Instance::cut_upstream`]. A test hook is called after each one, so that tests can inspect or pause the states in between.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CutStep {
    /// The first step of disconnecting a standby: the client certificates of all epochs are removed, so it can open no new replication
    /// connection.
    CertificatesRemoved,
    /// The second step of disconnecting a standby: `primary_conninfo` is empty, and the postmaster has been signalled to reload.
    ConfigurationLoaded,
    /// The third step of disconnecting a standby: no WAL receiver and no slot synchronization worker is left.
    ReceiverEnded,
    /// The last step of disconnecting a standby: a backend shows an empty `primary_conninfo`, and no WAL receiver has started again.
    Verified,
}

/// A test hook that is called after each step of disconnecting a standby from its upstream. The next step waits for the hook's future.
pub type CutHook<'a> = &'a (dyn Fn(CutStep) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync);

impl CutStep {
    pub const ALL: [CutStep; 4] =
        [CutStep::CertificatesRemoved, CutStep::ConfigurationLoaded, CutStep::ReceiverEnded, CutStep::Verified];
}

impl Instance {
    /// Stops streaming. After this returns, the member acknowledges no more WAL, and only replay can move its reported position. On a
    /// stopped Postgres, it ensures that the next start has no upstream.
    pub async fn cut_upstream(&self) -> Result<(), InstanceError> {
        self.cut_upstream_watched(&|_| Box::pin(async {})).await
    }

    /// [`Instance::cut_upstream`] with a hook between its steps, for tests.
    pub async fn cut_upstream_watched(&self, hook: CutHook<'_>) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        // Remove the certificates first. The leader then refuses any new WAL receiver, and a receiver that has already connected exists as
        // a process and is terminated below.
        remove_upstream_certificates(&self.config(), None)?;
        hook(CutStep::CertificatesRemoved).await;

        let before = self.applied();
        let relayed = before.may_admit();
        let is_locked = self.is_locked_standby().await;
        if is_locked && relayed {
            self.stop_locked().await?;
        }
        let dynamic = self.wanted().as_standby();
        let applied = self.write_config(dynamic, false).await?;
        let running = match self.guard_status().await? {
            Some(status) => !status.tree_empty,
            None => !postgres_processes(&self.config())?.is_empty(),
        };
        if !running {
            return self.note_seen(applied.generation);
        }
        self.signal_reload().await?;
        let loaded = if is_locked { Err(NoConnection::NotYet) } else { self.wait_warm(&before, &applied).await };
        let accepting = match loaded {
            Ok(sql) if !sql.is_in_recovery().await? => return Err(InstanceError::NotAStandby),
            Ok(sql) => Some(sql),
            // Postgres accepts no queries before it is consistent or under a lock, but the process list still shows whether a WAL receiver runs.
            Err(NoConnection::NotYet) => None,
            Err(why @ (NoConnection::Refused | NoConnection::Other(_))) => return Err(why.into()),
        };
        hook(CutStep::ConfigurationLoaded).await;

        // After the reload alone, the WAL receiver would keep streaming and acknowledging while the startup process is busy with replay.
        self.end_receivers().await?;
        hook(CutStep::ReceiverEnded).await;

        if let Some(sql) = accepting {
            let effective = sql.value("read the effective upstream", "SHOW primary_conninfo").await?;
            if effective.as_deref().is_some_and(|conninfo| !conninfo.is_empty()) {
                let what = "a backend that has reloaded still sees an upstream".to_string();
                return Err(InstanceError::NotInEffect { what, waited: Duration::ZERO });
            }
            // The startup process may have launched another receiver with its old configuration. The leader refuses it, but it must be gone
            // too.
            self.end_receivers().await?;
            if relayed {
                // Disconnect the cascaded standbys, including logins that began before the reload. Otherwise they would receive the WAL of
                // the next upstream or of a promotion, in an epoch that they have not promised.
                self.end_logins(&sql).await?;
                end_senders(&sql, Senders::Members).await?;
            }
            self.keep(sql);
        }
        self.note_seen(applied.generation)?;
        hook(CutStep::Verified).await;
        Ok(())
    }

    /// Sends SIGTERM to WAL receivers until none is left. It does the same to the slot synchronization worker, because a promotion waits
    /// for that worker, which does not react while its query to a dead leader hangs.
    async fn end_receivers(&self) -> Result<(), InstanceError> {
        let begun = Tick::now();
        while let Some(receiver) = self.process_of(&[RECEIVER, SLOT_WORKER]).await? {
            let waited = Tick::now().since(begun);
            let left = RECEIVER_TIME_MAX.saturating_sub(waited);
            let failed = |error| InstanceError::File {
                doing: "end the WAL receiver of",
                path: self.config().data_dir.clone(),
                error,
            };
            // Open the pidfd before sending the signal, so that the exit cannot be missed.
            let Some(fd) = receiver.open().map_err(failed)? else { continue };
            receiver.signal(Signal::TERM).map_err(failed)?;
            if !ended_within(fd, left).await? {
                return Err(InstanceError::ReceiverStays { pid: receiver.pid, waited: Tick::now().since(begun) });
            }
        }
        Ok(())
    }

    /// Finds the WAL receiver in the process list, without relying on `pg_stat_wal_receiver`.
    pub async fn receiver_process(&self) -> Result<Option<ProcessId>, InstanceError> {
        self.process_of(&[RECEIVER]).await
    }

    /// Finds Postgres' slot synchronization worker in the process list.
    pub async fn slot_worker_process(&self) -> Result<Option<ProcessId>, InstanceError> {
        self.process_of(&[SLOT_WORKER]).await
    }

    async fn process_of(&self, kinds: &[&str]) -> Result<Option<ProcessId>, InstanceError> {
        let Some(status) = self.guard_status().await? else { return Ok(None) };
        let Some(postmaster) = status.postmaster else { return Ok(None) };
        let data_dir = &self.config().data_dir;
        let children = proc::children_of_single_thread(postmaster.pid)
            .map_err(InstanceError::file("look for processes in", data_dir))?;
        let is_one = |stat: &proc::Stat| {
            let title = proc::command_line(stat.pid).into_iter().next().unwrap_or_default();
            let what = title.splitn(3, ": ").nth(2).unwrap_or_default();
            stat.state != 'Z' && kinds.iter().any(|kind| what.starts_with(kind))
        };
        Ok(children.into_iter().find(is_one).map(|stat| stat.id()))
    }

    /// The pid of the WAL receiver, which the daemon watches with a pidfd. `None` if no receiver runs.
    pub async fn receiver_pid(&self) -> Option<i32> {
        self.receiver_process().await.ok().flatten().map(|process| process.pid)
    }
}

/// Waits for the process of a pidfd to exit. Returns false on timeout.
async fn ended_within(fd: OwnedFd, time: Duration) -> Result<bool, InstanceError> {
    on_disk("wait for a process of", std::path::Path::new("/proc"), move || {
        let mut fds = [PollFd::new(&fd, PollFlags::IN)];
        let time = Timespec::try_from(time).map_err(std::io::Error::other)?;
        match poll(&mut fds, Some(&time)) {
            Ok(ready) => Ok(ready > 0),
            // A signal interrupted the wait for the process's exit. Reporting an exit is safe, because the caller checks again whether the
            // process exists.
            Err(rustix::io::Errno::INTR) => Ok(true),
            Err(error) => Err(error.into()),
        }
    })
    .await
}
