//! Builds a new standby from a repository, so that the leader need not serve a full copy.
//!
//! An incremental backup is taken for the standby after the leader has created the standby's slot. The restored data is therefore like a
//! copy of the leader: it is on the leader's timeline, has little WAL to replay, and the slot keeps all later WAL.

use super::detached_threads::{blocking, stoppable, unless_stalled};
use super::peer_requests::{Call, Nodes};
use anyhow::{Context, ensure};
use pgstead_api::backups::JobAsked;
use pgstead_api::view::ArchiveView;
use pgstead_backups::{Catalog, Progress, Repository, restore};
use pgstead_replication::instance::{CloneProgress, UpstreamSource};
use pgstead_replication::{AnyInstance, InstanceError};
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::DataSeen;
use pgstead_types::{BackupId, MemberId, Tick};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

/// Building a standby from a repository is given up after this long without progress. The time must cover the checkpoints before the backup
/// that the build takes first, but the cluster lacks a standby meanwhile.
const STALL_TIME: Duration = Duration::from_mins(5);
/// For this long after a member was built from a repository, a further rebuild copies the leader instead. The first build may have been so
/// slow that the member lost its replication slot.
const PAUSE: Duration = Duration::from_hours(6);
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The time at which each member's last build from a repository ended.
#[derive(Clone, Default)]
pub struct Builds(watch::Sender<BTreeMap<MemberId, Tick>>);

impl Builds {
    /// Tries to restore a standby's data from the repository. Leaves complete data or none. With none, the caller copies the leader.
    pub async fn try_build(
        &self,
        nodes: &Nodes,
        instance: &AnyInstance,
        cluster: &ClusterRecord,
        leader: &UpstreamSource,
        tell: CloneProgress<'_>,
    ) -> Result<(), InstanceError> {
        let Some(repository) = cluster.spec.build_from.as_ref().filter(|_| cluster.is_confirmed()) else {
            return Ok(());
        };
        let (member, name) = (instance.config().incarnation.member, &cluster.spec.name);
        self.0.send_modify(|ended| ended.retain(|_, at| Tick::now().since(*at) < PAUSE));
        let was_tried = self.0.borrow().contains_key(&member);
        if was_tried || instance.data_seen(None).await != DataSeen::Absent {
            return Ok(());
        }
        instance.check_admission(leader).await?;
        let progress = Arc::default();
        let mut work = Box::pin(fetch(nodes, instance, cluster, repository, &progress));
        let telling = async {
            loop {
                match tokio::time::timeout(REPORT_EVERY, &mut work).await {
                    Ok(fetched) => return fetched,
                    Err(_) => tell(progress.done().percent()),
                }
            }
        };
        let fetched = unless_stalled(&progress, STALL_TIME, telling).await;
        drop(work);
        self.0.send_modify(|ended| ended.extend([(member, Tick::now())]));
        match fetched {
            Ok(()) => {
                tracing::info!(cluster = %name, %member, %repository, "is built from the repository");
                instance.complete_restore().await
            }
            Err(error) => {
                tracing::warn!(cluster = %name, %member, %repository, "is copied from the leader instead: {error:#}");
                instance.discard_partial().await.map(drop)
            }
        }
    }
}

async fn fetch(
    nodes: &Nodes,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    repository: &str,
    progress: &Arc<Progress>,
) -> anyhow::Result<()> {
    let recorded = nodes.consensus.record().repository(repository)?.clone();
    let archive = blocking(move || Repository::open(&recorded)).await?.archive(cluster.id);
    let look = || {
        let archive = archive.clone();
        blocking(move || Catalog::read(&archive))
    };
    ensure!(look().await?.current().is_some(), "the repository has no backup to build on");

    let (leader, promotion) = cluster.leader().zip(cluster.promotion()).context("the cluster has no leader now")?;
    let (id, job) = (BackupId::from_uuid(Uuid::now_v7()), JobAsked::Backup { member: None, full: false });
    let call = Call::Job { cluster: cluster.id, repository: repository.to_string(), id, job };
    nodes.follow::<ArchiveView>(leader.node, &call, progress).await?;
    let end = look().await?.backup(id)?.end;
    ensure!(end.timeline == promotion.timeline, "the leader has changed");

    instance.begin_restore().await?;
    let data_dir = instance.config().data_dir.clone();
    stoppable(progress, move |progress| restore(&archive, id, end, &data_dir, progress)).await
}
