//! Keeps the cluster's spec in a repository up to date, so that a restore after a disaster has the settings that go with the data.

use super::detached_threads::blocking;
use super::shared_task_state::Keeper;
use pgstead_types::images::Image;
use pgstead_types::record::Record;
use pgstead_types::spec::ClusterSpec;

/// The spec as a repository keeps it. It has the digest of the image, because a name may mean another image at the restore.
pub fn stored_spec(record: &Record, spec: &ClusterSpec) -> serde_json::Result<serde_json::Value> {
    let image = record.image_of(spec).map(Image::pinned_name).or_else(|| spec.image.clone());
    serde_json::to_value(ClusterSpec { image, ..spec.clone() })
}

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
            let (archive, spec) = (keeper.archive().await?, stored_spec(&record, &cluster.spec)?);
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
