//! The part of a backup that runs on the source member's node: it copies the files into packs between `pg_backup_start` and
//! `pg_backup_stop`.

use super::detached_threads::{blocking, stoppable};
use super::peer_requests::{Copied, CopyAsked, Nodes};
use crate::member_state::instances::Instances;
use anyhow::ensure;
use pgstead_backups::{Progress, Repository};
use std::sync::Arc;
use std::time::Duration;

/// How long a backup waits for the WAL up to its start to reach the repository. Without that WAL, the backup reads every page.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(30);

pub async fn copy(
    nodes: Nodes,
    instances: Instances,
    asked: CopyAsked,
    progress: Arc<Progress>,
) -> anyhow::Result<Copied> {
    let CopyAsked { cluster, source, repository, after, reuse, .. } = asked;
    let instance = instances.get(source.member).map_err(anyhow::Error::msg)?;
    let name = repository.name.clone();
    let archive = blocking(move || Repository::open(&repository)).await?.archive(cluster);
    let session = instance.begin_backup(after).await?;
    nodes.flush(cluster, &name, FLUSH_TIME_MAX).await;
    let (files, data_dir, start) = (instance.files(), instance.config().data_dir.clone(), session.start);
    let contents = stoppable(&progress, move |progress| {
        pgstead_backups::copy(
            &archive,
            pgstead_backups::Root { files: &*files, path: &data_dir },
            start,
            reuse,
            progress,
        )
    })
    .await?;
    let end = session.end().await?;
    ensure!(instance.config().incarnation == source, "the member is being rebuilt");
    Ok(Copied { contents, end })
}
