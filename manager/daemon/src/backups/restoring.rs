//! The first member of a restored cluster gets its data. A drill, and a restore that cannot succeed, never complete it: they report
//! their end and wait for the controller to delete the cluster.

use super::thread::stoppable;
use anyhow::Context;
use pgstead_backups::{Progress, Repository, Unfinished, can_replay_again, restore};
use pgstead_replication::Instance;
use pgstead_replication::instance::Replayed;
use pgstead_types::backups::RestoreEnd;
use pgstead_types::record::{ClusterRecord, RepositoryRecord, Restored};
use pgstead_types::{ClusterId, Finding, Tick};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

enum Stage {
    Fetching(Arc<Progress>),
    Doing(String),
    Ended(RestoreEnd),
}

/// The restores on this node, by the new cluster.
#[derive(Clone, Default)]
pub struct Restores(watch::Sender<BTreeMap<ClusterId, Stage>>);

/// One restore is reported for as long as this lives.
struct Shown<'a>(&'a Restores, ClusterId);

impl Shown<'_> {
    fn set(&self, stage: Stage) {
        self.0.0.send_modify(|all| drop(all.insert(self.1, stage)));
    }
}

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|all| drop(all.remove(&self.1)));
    }
}

impl Restores {
    pub fn report(&self, findings: &mut Vec<Finding>) -> BTreeMap<ClusterId, RestoreEnd> {
        let mut ended = BTreeMap::new();
        for (cluster, stage) in self.0.borrow().iter() {
            let text = match stage {
                Stage::Fetching(progress) => format!("fetching the backup: {}", progress.done()),
                Stage::Doing(text) => text.clone(),
                Stage::Ended(end) => {
                    ended.insert(*cluster, end.clone());
                    "reporting the result".to_string()
                }
            };
            findings.push(Finding::info("restoring", text).on_cluster(*cluster));
        }
        ended
    }

    /// An error means that another attempt may succeed.
    pub async fn run(
        &self,
        instance: &Instance,
        cluster: &ClusterRecord,
        from: &Restored,
        repository: RepositoryRecord,
    ) -> anyhow::Result<()> {
        let (shown, begun, mut took_ms) = (Shown(self, cluster.id), Tick::now(), 0);
        ensure_folder(instance, from, &repository).await?;
        let restore = async {
            loop {
                if !instance.awaits_replay() {
                    fetch(instance, from, &repository, &shown).await?;
                }
                shown.set(Stage::Doing(format!("replaying {} of WAL", from.wal)));
                if instance.replay_restored(from.stop).await? == Replayed::Whole {
                    break;
                }
                ensure_folder(instance, from, &repository).await?;
            }
            let databases = instance.restored_databases().await?;
            for database in &databases {
                ensure_sorted(instance, database, &shown).await?;
            }
            took_ms = Tick::now().since(begun).as_millis() as u64;
            if let Some(query) = &from.sql {
                shown.set(Stage::Doing("running the drill's query".into()));
                instance.ask_restored(&cluster.spec.database, &cluster.spec.owner, query).await?;
            }
            for database in databases.iter().filter(|_| from.drill) {
                shown.set(Stage::Doing(format!("checking the tables and indexes of {database:?}")));
                instance.check_restored(database).await?;
            }
            anyhow::Ok(())
        };
        let failure = match restore.await {
            Ok(()) if !from.drill => return Ok(instance.complete_restore().await?),
            Err(error) if !from.drill && error.downcast_ref().is_some_and(pgstead_backups::Error::may_pass) => {
                return Err(error);
            }
            outcome => outcome.err().map(|why| format!("{why:#}")),
        };
        shown.set(Stage::Ended(RestoreEnd { took_ms, failure }));
        std::future::pending().await
    }
}

/// Keeps what an earlier attempt has left if the restore can go on with it, and begins an empty directory otherwise.
async fn ensure_folder(instance: &Instance, from: &Restored, repository: &RepositoryRecord) -> anyhow::Result<()> {
    let resumes = match instance.take_over_restore().await? {
        true if instance.awaits_replay() => {
            let (Restored { cluster, backup, stop, .. }, repository) = (from.clone(), repository.clone());
            stoppable(&Arc::default(), move |progress| {
                can_replay_again(&Repository::open(&repository)?.archive(cluster), backup, stop, progress)
            })
            .await?
        }
        true => Unfinished::find(&instance.config().data_dir).is_some(),
        false => false,
    };
    if resumes {
        tracing::info!(member = %instance.config().incarnation.member, "the restore resumes");
        return Ok(());
    }
    instance.discard_partial().await?;
    Ok(instance.begin_restore().await?)
}

async fn fetch(
    instance: &Instance,
    from: &Restored,
    repository: &RepositoryRecord,
    shown: &Shown<'_>,
) -> anyhow::Result<()> {
    let Restored { cluster, backup, stop, .. } = *from;
    let (progress, repository, data_dir) = (Arc::default(), repository.clone(), instance.config().data_dir.clone());
    shown.set(Stage::Fetching(Arc::clone(&progress)));
    stoppable(&progress, move |progress| {
        restore(&Repository::open(&repository)?.archive(cluster), backup, stop, &data_dir, progress)
    })
    .await
}

/// Rebuilds the indexes that were sorted by another version of glibc or ICU.
async fn ensure_sorted(instance: &Instance, database: &str, shown: &Shown<'_>) -> anyhow::Result<()> {
    let collations = instance.outdated_collations(database).await?;
    if collations.is_empty() {
        return Ok(());
    }
    tracing::warn!(cluster = %shown.1, ?database, ?collations, "rebuilding text indexes: this host has different collation versions");
    shown.set(Stage::Doing(format!("rebuilding the text indexes of {database:?} for this host's collations")));
    instance.rebuild_text_indexes(database).await.context(
        "this host's glibc or ICU version differs from the source's; restore on a host with the same version, or \
         use `pgstead backup fetch`. A lock timeout indicates a prepared transaction, which a different restore \
         target may avoid",
    )
}
