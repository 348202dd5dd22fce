//! The part of a backup that runs where the files are: within one backup session, they are copied into packs.

use super::calls::{Copied, CopyAsked};
use super::thread::{blocking, stoppable};
use crate::instances::Instances;
use anyhow::ensure;
use pgstead_backups::{Progress, Repository};
use std::sync::Arc;

pub async fn copy(instances: Instances, asked: CopyAsked, progress: Arc<Progress>) -> anyhow::Result<Copied> {
    let CopyAsked { cluster, source, repository, after, reuse, .. } = asked;
    let instance = instances.get(source.member).map_err(anyhow::Error::msg)?;
    let archive = blocking(move || Repository::open(&repository)).await?.archive(cluster);
    let session = instance.begin_backup(after).await?;
    let data_dir = instance.config().data_dir.clone();
    let contents =
        stoppable(&progress, move |progress| pgstead_backups::copy(&archive, &data_dir, reuse, progress)).await?;
    let end = session.end().await?;
    ensure!(instance.config().incarnation == source, "the member is being rebuilt");
    Ok(Copied { contents, end })
}
