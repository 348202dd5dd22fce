//! Restores the data of a restored cluster's first member. A restore drill, or a restore that cannot succeed, never completes the data.
//! It reports its result and waits for the controller to delete the cluster.

use super::accident::Steps;
use super::detached_threads::stoppable;
use super::peer_requests::Nodes;
use super::restore_upgraded::{self, AcrossUpgrade};
use super::shortcuts;
use super::table_recovery::Carrying;
use anyhow::Context;
use pgstead_backups::{
    Error, Limits, Locks, Progress, Repository, Shortcut, Unfinished, can_replay_again, restore_within,
};
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::Replayed;
use pgstead_types::backups::{BackupNote, BackupsSeen, OlderBackup, RestoreEnd};
use pgstead_types::record::{ClusterRecord, RepositoryRecord, Restored};
use pgstead_types::sessions::PREPARED_NAMED_MAX;
use pgstead_types::{Bytes, ClusterId, Finding, FindingCode, Tick};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a restore waits for the controller to record a note about it, such as a switch to an older backup. The time outlasts an
/// election of the controller. A controller of version 0.2.0 records no such notes, so each then takes this long.
const NOTE_TIME_MAX: Duration = Duration::from_secs(60);

enum Stage {
    Fetching(Arc<Progress>),
    Doing(String),
    Noting(BackupNote),
    Ended(RestoreEnd),
}

impl From<restore_upgraded::Stage> for Stage {
    fn from(stage: restore_upgraded::Stage) -> Self {
        match stage {
            restore_upgraded::Stage::Fetching(progress) => Self::Fetching(progress),
            restore_upgraded::Stage::Converting { from_major } => {
                Self::Doing(format!("replaying the WAL of Postgres {from_major} up to the upgrade"))
            }
        }
    }
}

/// The stage of each restore on this node, by the id of the new cluster.
#[derive(Clone, Default)]
pub struct Restores(watch::Sender<BTreeMap<ClusterId, Stage>>);

/// Keeps one restore in the node's report until this value is dropped.
struct ReportedRestore<'a>(&'a Restores, ClusterId);

impl ReportedRestore<'_> {
    fn set(&self, stage: Stage) {
        self.0.0.send_modify(|all| drop(all.insert(self.1, stage)));
    }

    /// Reports a note about the restore to the controller, and waits for it to appear in the record. Returns whether it did.
    async fn note(&self, nodes: &Nodes, note: BackupNote) -> bool {
        tracing::warn!(cluster = %self.1, "{note}");
        self.set(Stage::Noting(note.clone()));
        let mut record = nodes.consensus.watch_record();
        let recorded = record.wait_until(|record| record.has_note(self.1, &note));
        matches!(tokio::time::timeout(NOTE_TIME_MAX, recorded).await, Ok(Ok(_)))
    }
}

impl Drop for ReportedRestore<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|all| drop(all.remove(&self.1)));
    }
}

impl Restores {
    pub fn report(&self, findings: &mut Vec<Finding>) -> BackupsSeen {
        let mut seen = BackupsSeen::default();
        for (cluster, stage) in self.0.borrow().iter() {
            let text = match stage {
                Stage::Fetching(progress) => format!("fetching the backup: {}", progress.done()),
                Stage::Doing(text) => text.clone(),
                Stage::Noting(note) => {
                    seen.notes.insert(*cluster, note.clone());
                    note.to_string()
                }
                Stage::Ended(end) => {
                    seen.ended.insert(*cluster, end.clone());
                    "reporting the result".to_string()
                }
            };
            findings.push(Finding::info(FindingCode::Restoring, text).on_cluster(*cluster));
        }
        seen
    }

    /// Runs a restore or a restore drill. An error means that another attempt may succeed. The copy of a table recovery may take
    /// `spare` bytes.
    pub async fn run(
        &self,
        nodes: &Nodes,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        from: &Restored,
        (repository, spare): (RepositoryRecord, Bytes),
        find_version: super::restore_upgraded::FindVersion<'_>,
    ) -> anyhow::Result<()> {
        let (reported, begun, mut took_ms) = (ReportedRestore(self, cluster.id), Tick::now(), 0);
        let say = |text: String| reported.set(Stage::Doing(text));
        let carrying = from.recovers.as_deref().map(|asked| Carrying {
            nodes,
            instance,
            copy: cluster,
            asked,
            find_version,
            say: &say,
        });
        if let Some(carrying) = &carrying {
            // An earlier attempt may have committed.
            carrying.settle().await?;
        }
        ensure_data_dir(instance, from, &repository).await?;
        let restore = async {
            let upgrade = AcrossUpgrade::find(from, &repository, find_version).await?;
            let steps = Steps::find(from, &repository).await?;
            let limits = Limits {
                only: steps.as_ref().map(Steps::needed_tables).or_else(|| shortcuts::needed_tables(instance, from)),
                room: from.recovers.as_ref().map(|_| spare),
                locks: if steps.is_some() { Locks::Removed } else { Locks::Kept },
            };
            let (repository, reported) = (&repository, &reported);
            let mut filling =
                Filling { nodes, instance, repository, reported, upgrade, from: from.clone(), limits, steps };
            filling.fetch_and_replay().await?;
            if let Some(carrying) = &carrying {
                // This ends with an error, or when the copy is deleted.
                loop {
                    let lacking = carrying.run(filling.limits.only.is_some()).await;
                    filling.give_up_shortcuts(&lacking).await?;
                    filling.fetch_and_replay().await?;
                }
            }
            let prepared = instance.restored_prepared().await?;
            if from.drill {
                // A restore drill rolls back the prepared transactions in the restored data. Their locks would otherwise make the drill's
                // checks fail although the backup is intact.
                instance.roll_back_restored(&prepared).await?;
            } else if !prepared.is_empty() {
                let names = prepared.iter().take(PREPARED_NAMED_MAX).map(ToString::to_string).collect();
                reported.note(nodes, BackupNote::PreparedTransactions { count: prepared.len(), names }).await;
            }
            let databases = instance.restored_databases().await?;
            for database in &databases {
                ensure_indexes_match_collations(instance, database, reported).await?;
            }
            took_ms = Tick::now().since(begun).as_millis() as u64;
            if let Some(query) = &from.sql {
                reported.set(Stage::Doing("running the drill's query".into()));
                instance.run_drill_query(&cluster.spec.database, &cluster.spec.owner, query).await?;
            }
            for database in databases.iter().filter(|_| from.drill) {
                reported.set(Stage::Doing(format!("checking the tables and indexes of {database:?}")));
                instance.check_restored(database).await?;
            }
            if from.drill {
                reported.set(Stage::Doing("starting Postgres with the cluster's settings".into()));
                instance.try_start_restored().await?;
            } else if let Err(error) = instance.lower_settings().await {
                // Replay ran with the backup's `max_connections` and the like, and left these as the minimums for a start as standby. If
                // they cannot be lowered to the spec's values, the data is still good, and Postgres starts with the higher values.
                let error = crate::error_chain::chain(&error);
                tracing::warn!(cluster = %cluster.spec.name, %error, "settings that standbys share cannot be lowered");
            }
            anyhow::Ok(())
        };
        let failure = match restore.await {
            Ok(()) if !from.drill => return Ok(instance.complete_restore().await?),
            Err(error) if !from.tests_backup() && error.downcast_ref().is_some_and(Error::may_pass) => {
                return Err(error);
            }
            outcome => outcome.err().map(|why| format!("{why:#}")),
        };
        reported.set(Stage::Ended(RestoreEnd { took_ms, failure }));
        std::future::pending().await
    }
}

/// Brings the data directory to the restore's stop. After a shortcut has failed, it goes on with the whole backup.
struct Filling<'a> {
    nodes: &'a Nodes,
    instance: &'a AnyInstance,
    repository: &'a RepositoryRecord,
    reported: &'a ReportedRestore<'a>,
    upgrade: Option<AcrossUpgrade>,
    from: Restored,
    limits: Limits,
    /// For the undo of an accident.
    steps: Option<Steps>,
}

impl Filling<'_> {
    async fn fetch_and_replay(&mut self) -> anyhow::Result<()> {
        let (instance, reported) = (self.instance, self.reported);
        loop {
            let fetched = match &self.upgrade {
                Some(_) if self.limits.room.is_some_and(|room| room < self.from.room()) => anyhow::bail!(
                    "a copy from before an upgrade needs {}, and its pool cannot spare that; make room there, or cordon that node",
                    self.from.room()
                ),
                Some(upgrade) => {
                    upgrade.fetch(instance.on_host()?, &self.from, |stage| reported.set(stage.into())).await?
                        == Replayed::Whole
                }
                None => instance.awaits_replay().await || self.fetch().await?,
            };
            if fetched && self.replay().await? {
                return Ok(());
            }
            ensure_data_dir(instance, &self.from, self.repository).await?;
        }
    }

    /// Returns false if the restore has switched to an older backup.
    async fn fetch(&mut self) -> anyhow::Result<bool> {
        if let Some(seed) = self.from.snapshot.take() {
            self.reported.note(self.nodes, BackupNote::SnapshotUnusable { snapshot: seed.snapshot }).await;
        }
        let Restored { cluster, backup, stop, .. } = self.from;
        let (progress, repository, limits) = (Arc::default(), self.repository.clone(), self.limits.clone());
        let data_dir = self.instance.config().data_dir.clone();
        self.reported.set(Stage::Fetching(Arc::clone(&progress)));
        let fetched = stoppable(&progress, move |progress| {
            let archive = Repository::open(&repository)?.archive(cluster);
            restore_within(&archive, backup, stop, &limits, &data_dir, progress)
        });
        let Err(error) = fetched.await else { return Ok(true) };
        self.from = fall_back(self.nodes, self.from.clone(), error, self.reported).await?;
        Ok(false)
    }

    /// Returns false if another round is needed.
    async fn replay(&mut self) -> anyhow::Result<bool> {
        if let Some(steps) = &self.steps {
            if steps.read(self.instance, &self.from, &|text| self.reported.set(Stage::Doing(text))).await? {
                return Ok(true);
            }
            return self.give_up_shortcuts(&anyhow::anyhow!("a changed table was not fetched")).await.map(|()| false);
        }
        let shortcut = Shortcut::find(&self.instance.config().data_dir)?;
        self.reported.set(Stage::Doing(match &shortcut {
            Some(Shortcut::Snapshot { start, stop }) => {
                format!("replaying {} of WAL on a snapshot", stop.lsn.bytes_since(*start))
            }
            _ => format!("replaying {} of WAL", self.from.wal),
        }));
        let Some(shortcut) = shortcut else {
            return Ok(self.instance.replay_restored(self.from.stop).await? == Replayed::Whole);
        };
        match shortcuts::replay(self.instance, &self.from, &shortcut).await {
            Ok(replayed) => Ok(replayed == Replayed::Whole),
            Err(why) => self.give_up_shortcuts(&why).await.map(|()| false),
        }
    }

    /// Empties the data directory. The next [`Self::fetch_and_replay`] fetches the whole backup.
    async fn give_up_shortcuts(&mut self, why: &anyhow::Error) -> anyhow::Result<()> {
        tracing::warn!(cluster = %self.reported.1, why = format!("{why:#}"), "the restore begins again with the whole backup");
        self.limits.only = None;
        self.instance.discard_partial().await?;
        Ok(self.instance.begin_restore().await?)
    }
}

/// Switches a failed restore to an older backup if the error says that it needs one. A restore drill fails instead, because its purpose is
/// to find damaged backups.
async fn fall_back(
    nodes: &Nodes,
    from: Restored,
    error: anyhow::Error,
    reported: &ReportedRestore<'_>,
) -> anyhow::Result<Restored> {
    let Some(Error::NeedsOlderBackup { why, older }) = error.downcast_ref().filter(|_| !from.tests_backup()) else {
        return Err(error);
    };
    // Record the switch to the older backup before making it: after a restart, `can_replay_again` must check the WAL of the backup that is
    // in the data directory.
    if !reported.note(nodes, BackupNote::OlderBackup { why: why.clone(), older: *older }).await {
        return Err(error);
    }
    let OlderBackup { backup, size, wal } = *older;
    Ok(Restored { backup, size, wal, ..from })
}

/// Keeps the data directory of an earlier attempt if the restore can resume from it. Otherwise starts with an empty directory.
async fn ensure_data_dir(instance: &AnyInstance, from: &Restored, repository: &RepositoryRecord) -> anyhow::Result<()> {
    let is_on_snapshot = || matches!(Shortcut::find(&instance.config().data_dir), Ok(Some(Shortcut::Snapshot { .. })));
    let was_begun = instance.take_over_restore().await?;
    let resumes = match was_begun {
        // A snapshot is used only with WAL that can be replayed again.
        true if is_on_snapshot() => instance.awaits_replay().await,
        true if instance.awaits_replay().await => {
            let (Restored { cluster, backup, stop, .. }, repository) = (from.clone(), repository.clone());
            stoppable(&Arc::default(), move |progress| {
                can_replay_again(&Repository::open(&repository)?.archive(cluster), backup, stop, progress)
            })
            .await?
        }
        true => Unfinished::find(&instance.config().data_dir).is_some_and(|begun| begun.backup == from.backup),
        false => false,
    };
    if resumes {
        tracing::info!(member = %instance.config().incarnation.member, "the restore resumes");
        return Ok(());
    }
    if was_begun {
        tracing::info!(member = %instance.config().incarnation.member, "the restore cannot resume where it was interrupted");
    }
    instance.discard_partial().await?;
    Ok(instance.begin_restore().await?)
}

/// Rebuilds the indexes that were sorted by another version of glibc or ICU.
async fn ensure_indexes_match_collations(
    instance: &AnyInstance,
    database: &str,
    reported: &ReportedRestore<'_>,
) -> anyhow::Result<()> {
    let collations = instance.outdated_collations(database).await?;
    if collations.is_empty() {
        return Ok(());
    }
    tracing::warn!(cluster = %reported.1, ?database, ?collations, "rebuilding text indexes: this host has different collation versions");
    reported.set(Stage::Doing(format!("rebuilding the text indexes of {database:?} for this host's collations")));
    instance.rebuild_text_indexes(database).await.context(
        "this host's glibc or ICU version differs from the source's; restore on a host with the same version, or \
         use `pgstead backup fetch`. A lock timeout indicates a prepared transaction, which a different restore \
         target may avoid",
    )
}
