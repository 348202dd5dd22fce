//! The first member of a restored cluster gets its data. A drill, and a restore that cannot succeed, never complete it: they report
//! their end and wait for the controller to delete the cluster.

use super::thread::stoppable;
use pgstead_backups::{Progress, Repository};
use pgstead_replication::Instance;
use pgstead_types::backups::RestoreEnd;
use pgstead_types::record::{RepositoryRecord, Restored};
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
        cluster: ClusterId,
        from: &Restored,
        repository: RepositoryRecord,
    ) -> anyhow::Result<()> {
        let (shown, begun, mut took_ms) = (Shown(self, cluster), Tick::now(), 0);
        instance.begin_restore().await?;
        let restore = async {
            let (progress, data_dir) = (Arc::default(), instance.config().data_dir.clone());
            shown.set(Stage::Fetching(Arc::clone(&progress)));
            let Restored { cluster: source, backup, stop, .. } = *from;
            stoppable(&progress, move |progress| {
                pgstead_backups::restore(
                    &Repository::open(&repository)?.archive(source),
                    backup,
                    stop,
                    &data_dir,
                    progress,
                )
            })
            .await?;
            shown.set(Stage::Doing(format!("replaying {} of WAL", from.wal)));
            instance.replay_restored(stop).await?;
            took_ms = Tick::now().since(begun).as_millis() as u64;
            if from.drill {
                shown.set(Stage::Doing("checking tables and indexes".into()));
                instance.check_restored().await?;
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
