//! Keeps the cluster's spec in a repository up to date, so that a restore after a disaster has the settings that go with the data.

use super::detached_threads::blocking;
use super::shared_task_state::Keeper;
use pgstead_types::spec::ClusterSpec;

#[derive(Default)]
pub struct SpecCopy {
    /// The cluster's spec as it was last written to the repository, successfully or not. An unchanged spec is not written again.
    tried: Option<ClusterSpec>,
    has_failed: bool,
}

impl SpecCopy {
    /// Stores the spec if it has changed. A failure is only logged, because it must not stop the sending of WAL.
    pub async fn ensure(&mut self, keeper: &Keeper) {
        let record = keeper.nodes.consensus.record();
        let changed = record.clusters.get(&keeper.cluster).filter(|cluster| self.tried.as_ref() != Some(&cluster.spec));
        let Some(cluster) = changed else { return };
        let store = async {
            let (archive, spec) = (keeper.archive().await?, serde_json::to_value(&cluster.spec)?);
            let (epoch, revision) = (cluster.epoch, cluster.revision);
            blocking(move || archive.ensure_spec(epoch, revision, &spec)).await
        };
        let stored = store.await.inspect_err(|error| {
            tracing::warn!(cluster = %keeper.cluster, repository = %keeper.repository.name, "cannot store the spec: {error:#}");
        });
        *self = Self { tried: Some(cluster.spec.clone()), has_failed: stored.is_err() };
    }

    /// If the last attempt to store the spec in the repository failed, makes the next call of `ensure` try again.
    pub fn allow_retry(&mut self) {
        self.tried.take_if(|_| self.has_failed);
    }
}
