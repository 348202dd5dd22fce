//! The shared state of the tasks that back up one cluster to one repository. It exists on the leader's node, for one epoch.

use super::detached_threads::blocking;
use super::peer_requests::Nodes;
use anyhow::anyhow;
use pgstead_backups::{Archive, Catalog, Repository};
use pgstead_replication::AnyInstance;
use pgstead_types::backups::{Moment, Restorable};
use pgstead_types::record::{HistoryEntry, RepositoryRecord};
use pgstead_types::{ClusterId, Incarnation, Lsn, MemberId, Position, Tick, WallTime};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, watch};

/// How long `flush` waits for a WAL sender that makes no progress.
const STALL_TIME_MAX: Duration = Duration::from_secs(180);

pub struct Keeper {
    pub nodes: Nodes,
    pub cluster: ClusterId,
    pub promotion: HistoryEntry,
    pub repository: RepositoryRecord,
    pub instance: Arc<AnyInstance>,
    pub begun: Tick,
    pub wal: watch::Sender<WalState>,
    pub summary: watch::Sender<ArchiveSummary>,
    pub send_now: Notify,
    pub list_now: Notify,
    /// Held during a backup, a verification or a deletion, so that only one of them runs at a time.
    pub turn: Mutex<()>,
}

#[derive(Clone, Debug, Default)]
pub struct WalState {
    /// The repository has the WAL before this LSN, so the members' slots may release that WAL.
    pub sent: Lsn,
    /// The LSN at which the most recent unrestorable stretch of WAL ends. WAL is unrestorable if it was removed before it could be sent to
    /// the repository, or if it creates a tablespace.
    pub skipped: Lsn,
    /// The last time that all flushed WAL was sent to the repository. `stamped` is the last such round that also stored a timestamp there,
    /// which says that no WAL is outstanding.
    pub complete: Option<Round>,
    pub stamped: Option<Round>,
    /// The start time and the error of the last round of sending, if that round failed.
    pub failure: Option<(Tick, String)>,
}

#[derive(Clone, Copy, Debug)]
pub struct Round {
    pub begun: Tick,
    /// The repository has every commit that was acknowledged before this time.
    pub at: Moment,
    /// An upper bound for the commit times in the WAL that this round has sent, which ends at `end`.
    pub read_at: Moment,
    pub end: Position,
}

/// A summary of the cluster's backups and WAL in the repository, as of the last listing.
#[derive(Clone, Debug, Default)]
pub struct ArchiveSummary {
    /// False until the first listing in this epoch and this run of the daemon. Nothing is known of backups before that.
    pub is_listed: bool,
    pub restorable: Option<Restorable>,
    /// The end LSN of the newest backup, if the WAL is complete from there to the newest state.
    pub current: Option<Lsn>,
    pub gap: Option<(Moment, Moment)>,
    pub last_backup: Option<Moment>,
    pub source: Option<MemberId>,
    pub damage: Option<String>,
    /// The name of the repository's `FORMAT` object or its copy, if that object is missing or damaged.
    pub damaged_format: Option<String>,
    pub unlogged_change: Option<String>,
    pub torn_map: Option<String>,
    /// The directory of a tablespace that the leader has now.
    pub tablespace: Option<PathBuf>,
    pub ends_at_tablespace: bool,
    /// The members whose last backup failed because their own data is damaged, each with the error.
    pub damaged_members: BTreeMap<Incarnation, String>,
    pub backup_failure: Option<String>,
    pub upkeep_failure: Option<String>,
}

impl Keeper {
    pub fn new(
        nodes: Nodes,
        cluster: ClusterId,
        promotion: HistoryEntry,
        repository: RepositoryRecord,
        instance: Arc<AnyInstance>,
    ) -> Self {
        let (wal, summary, send_now, list_now, turn) = Default::default();
        Self {
            nodes,
            cluster,
            promotion,
            repository,
            instance,
            begun: Tick::now(),
            wal,
            summary,
            send_now,
            list_now,
            turn,
        }
    }

    pub async fn archive(&self) -> anyhow::Result<Archive> {
        let repository = self.repository.clone();
        Ok(blocking(move || Repository::open(&repository)).await?.archive(self.cluster))
    }

    pub async fn look(&self) -> anyhow::Result<Catalog> {
        let archive = self.archive().await?;
        self.note(move || Catalog::read(&archive)).await
    }

    /// Runs `work`, which returns the repository's catalog, and stores a summary of that catalog for the node's report.
    pub async fn note(
        &self,
        work: impl FnOnce() -> pgstead_backups::Result<Catalog> + Send + 'static,
    ) -> anyhow::Result<Catalog> {
        let (shared, window) = (self.summary.clone(), self.nodes.cluster(self.cluster)?.spec.recovery_window);
        let remember = move |catalog: &Catalog| {
            let (newest, damaged) = (catalog.good().next_back(), catalog.damaged());
            let flawed = catalog
                .backups
                .iter()
                .find_map(|backup| Some(format!("backup {}: {}", backup.manifest.id, backup.flaw.as_ref()?)));
            let (restorable, current) =
                (catalog.restorable().pop(), catalog.current_start().map(|backup| backup.end.lsn));
            let gap = catalog.gap(window, WallTime::now().into());
            shared.send_modify(|summary| {
                summary.is_listed = true;
                (summary.restorable, summary.current, summary.gap) = (restorable, current, gap);
                (summary.last_backup, summary.source) = newest.map(|backup| (backup.finished, backup.member)).unzip();
                summary.unlogged_change = newest.and_then(|backup| backup.contents.unlogged_change.clone());
                summary.torn_map = newest.and_then(|backup| backup.contents.torn_map.clone());
                summary.ends_at_tablespace = catalog.ends_at_tablespace();
                summary.damage = flawed.or(damaged.into_iter().find(|name| !catalog.damaged_format.contains(name)));
                summary.damaged_format = catalog.damaged_format.first().cloned();
            });
        };
        blocking(move || work().inspect(remember)).await
    }

    /// Waits until the repository has all WAL that the leader has flushed by now, and also a stored timestamp that says that no WAL was
    /// outstanding.
    pub async fn flush(&self) -> anyhow::Result<Round> {
        let (asked, mut wal) = (Tick::now(), self.wal.subscribe());
        self.send_now.notify_one();
        loop {
            match wal.borrow_and_update().clone() {
                WalState { stamped: Some(round), .. } if round.begun >= asked => return Ok(round),
                WalState { failure: Some((begun, why)), .. } if begun >= asked => {
                    return Err(anyhow!("cannot send WAL: {why}"));
                }
                _ => {}
            }
            tokio::time::timeout(STALL_TIME_MAX, wal.changed())
                .await
                .map_err(|_| anyhow!("cannot send WAL: the repository does not answer"))??;
        }
    }
}
