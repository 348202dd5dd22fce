//! Restores across a major upgrade: the old version replays its backup up to the seal, the delta converts the data, and the new
//! version's WAL is added. The caller replays that WAL.

use super::detached_threads::{blocking, stoppable};
use pgstead_backups::{Catalog, Origin, Progress, Repository, extend_wal, request_replay, restore};
use pgstead_replication::instance::{NewVersion, Replayed};
use pgstead_replication::{Instance, InstanceConfig};
use pgstead_types::ClusterId;
use pgstead_types::record::{RepositoryRecord, Restored};
use std::sync::Arc;

/// The old version may not know the spec's other settings, and its replay does not depend on them.
const REPLAY_SETTINGS: [&str; 3] = ["shared_preload_libraries", "shared_buffers", "max_replication_slots"];

/// Finds the programs of a major version for the given cluster, or for its backup.
pub type FindVersion<'a> = &'a (dyn Fn(ClusterId, u16) -> anyhow::Result<NewVersion> + Sync);

/// A restore whose backup is from before an upgrade.
pub struct AcrossUpgrade {
    repository: Repository,
    origin: Origin,
    old_programs: NewVersion,
}

impl AcrossUpgrade {
    pub async fn find(
        from: &Restored,
        repository: &RepositoryRecord,
        old_version: FindVersion<'_>,
    ) -> anyhow::Result<Option<Self>> {
        let (repository, cluster, backup) = (repository.clone(), from.cluster, from.backup);
        let found = blocking(move || {
            let repository = Repository::open(&repository)?;
            let archive = repository.archive(cluster);
            if archive.origin()?.is_none() {
                return Ok(None);
            }
            Ok(Catalog::read(&archive)?.upgrade_after(backup).cloned().zip(Some(repository)))
        });
        let Some((origin, repository)) = found.await? else { return Ok(None) };
        let old_programs = old_version(origin.cluster, origin.from_major)?;
        Ok(Some(Self { repository, origin, old_programs }))
    }

    /// `tell` hears of each stage. With [`Replayed::InPart`], the restore must begin again.
    pub async fn fetch(&self, instance: &Instance, from: &Restored, tell: impl Fn(Stage)) -> anyhow::Result<Replayed> {
        let (config, origin) = (instance.config(), self.origin.clone());
        let fetching = || {
            let progress = Arc::<Progress>::default();
            tell(Stage::Fetching(Arc::clone(&progress)));
            progress
        };
        let (old, new) = (self.repository.archive(origin.cluster), self.repository.archive(from.cluster));
        let (backup, stop, start) = (from.backup, from.stop, origin.end);
        let (archive, data_dir, delta) = (new.clone(), config.data_dir.clone(), instance.config().delta_path());
        stoppable(&fetching(), move |progress| {
            archive.fetch_delta(&origin, &delta, progress)?;
            restore(&old, backup, origin.seal, &data_dir, progress)
        })
        .await?;
        tell(Stage::Converting { from_major: self.origin.from_major });
        let converted = self.convert(instance, &config).await;
        instance.set_config(InstanceConfig::clone(&config));
        if converted? == Replayed::InPart {
            return Ok(Replayed::InPart);
        }
        instance.remove_upgrade_files().await?;
        stoppable(&fetching(), move |progress| {
            extend_wal(&new, start, stop, &config.data_dir, progress)?;
            request_replay(&config.data_dir, progress).map(|()| Replayed::Whole)
        })
        .await
    }

    async fn convert(&self, instance: &Instance, config: &InstanceConfig) -> anyhow::Result<Replayed> {
        let mut old = config.of_version(&self.old_programs);
        old.settings.retain(|name, _| REPLAY_SETTINGS.contains(&name.to_lowercase().as_str()));
        instance.set_config(old);
        let replayed = instance.replay_restored(self.origin.seal).await?;
        if replayed == Replayed::Whole {
            let image = config.container.as_ref().and_then(|container| container.image.clone());
            let new = NewVersion { bin_dir: config.bin_dir.clone(), major: config.major, image };
            instance.apply_delta_to_restored(&new, &instance.config().delta_path(), &self.origin.delta_sha256).await?;
        }
        Ok(replayed)
    }
}

pub enum Stage {
    Fetching(Arc<Progress>),
    Converting { from_major: u16 },
}
