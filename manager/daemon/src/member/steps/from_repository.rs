//! Fills a member from a repository: the head of a standby cluster gets a backup. A fork of that cluster, and a restore that begins with a
//! snapshot, get more WAL.

use super::execute::Executor;
use crate::backups::detached_threads::{blocking, stoppable};
use crate::backups::feed_head::due_until;
use pgstead_backups::{
    Catalog, Error, Progress, Repository, Unfinished, discard_unfinished, extend_wal, restore, restore_on_snapshot,
};
use pgstead_types::record::{CatchUp, RepositorySource, Restored};
use pgstead_types::report::DataSeen;
use std::sync::Arc;
use std::time::Duration;

const REPORT_EVERY: Duration = Duration::from_secs(1);

impl Executor<'_> {
    pub(super) async fn copy_from_repository(&self, source: &RepositorySource) -> anyhow::Result<()> {
        let repository = self.context.consensus.record().repository(&source.repository)?.clone();
        let (cluster, until) = (source.cluster, due_until(source));
        let (data_dir, is_own) = (self.instance.config().data_dir.clone(), self.instance.take_over_restore().await?);
        let begun = Unfinished::find(&data_dir).filter(|_| is_own).map(|begun| begun.backup);
        let (archive, mut backup, end) = blocking(move || {
            let archive = Repository::open(&repository)?.archive(cluster);
            let catalog = Catalog::read(&archive)?;
            let backup = match begun.and_then(|id| catalog.backup(id).ok()) {
                Some(begun) => begun,
                None => catalog.backup_to_follow(until)?,
            };
            Ok((archive, backup.id, backup.end))
        })
        .await?;
        if begun != Some(backup) {
            self.instance.discard_partial().await?;
            self.set_old_data_aside().await?;
            self.instance.begin_restore().await?;
        }
        self.with_progress(move |progress| {
            // Each round takes an older backup, so the loop ends.
            loop {
                match restore(&archive, backup, end, &data_dir, progress) {
                    Err(Error::NeedsOlderBackup { older, .. }) => backup = older.backup,
                    Err(error) if !error.may_pass() => return discard_unfinished(&data_dir, progress).and(Err(error)),
                    restored => return restored,
                }
                discard_unfinished(&data_dir, progress)?;
            }
        })
        .await?;
        Ok(self.instance.complete_restore().await?)
    }

    /// Runs before the fork's data is adopted, so no Postgres has started on it.
    pub(super) async fn catch_up(&self, wanted: &CatchUp) -> anyhow::Result<()> {
        let Some(stop) = wanted.stop else { return Ok(()) };
        if matches!(self.instance.data_seen(None).await, DataSeen::Present(_)) {
            return Ok(());
        }
        let repository = self.context.consensus.record().repository(&wanted.repository)?.clone();
        let (CatchUp { cluster, from, .. }, data_dir) = (wanted.clone(), self.instance.config().data_dir.clone());
        self.with_progress(move |progress| {
            extend_wal(&Repository::open(&repository)?.archive(cluster), from, stop, &data_dir, progress)
        })
        .await
    }

    /// Turns the snapshot in the new volume into a restore that awaits its replay. An unusable snapshot is marked for removal instead.
    pub(super) async fn restore_on_snapshot(&self, from: &Restored) -> anyhow::Result<()> {
        let seed = from.snapshot.ok_or_else(|| anyhow::anyhow!("the restore has no snapshot"))?;
        let instance = self.instance.on_host()?;
        let repository = self.context.consensus.record().repository(&from.repository)?.clone();
        let (Restored { cluster, backup, stop, .. }, data_dir) = (from.clone(), instance.config().data_dir.clone());
        let prepared = async {
            instance.detach_snapshot(seed.member).await?;
            self.with_progress(move |progress| {
                restore_on_snapshot(&Repository::open(&repository)?.archive(cluster), backup, stop, &data_dir, progress)
            })
            .await
        };
        match prepared.await {
            Ok(()) => {
                tracing::info!(cluster = %self.cluster.spec.name, "the restore begins with snapshot {}", seed.snapshot);
                Ok(instance.mark_restoring().await?)
            }
            Err(error) if error.downcast_ref().is_some_and(Error::may_pass) => Err(error),
            Err(error) => {
                self.warn_of_snapshot(&format!("{error:#}"));
                Ok(instance.give_up_snapshot().await?)
            }
        }
    }

    async fn with_progress(
        &self,
        work: impl FnOnce(&Progress) -> Result<(), Error> + Send + 'static,
    ) -> anyhow::Result<()> {
        let progress = Arc::<Progress>::default();
        let mut work = std::pin::pin!(stoppable(&progress, work));
        loop {
            match tokio::time::timeout(REPORT_EVERY, &mut work).await {
                Ok(ended) => return ended,
                Err(_) => self.reports.progress(self.member, progress.done().percent()),
            }
        }
    }
}
