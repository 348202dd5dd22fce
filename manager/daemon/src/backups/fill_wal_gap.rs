//! Fills a gap in a repository's WAL after a failover. A leader that was built while the repository was unreachable lacks the older unsent
//! WAL. Another member has kept that WAL in its slot, and sends it before the leader continues.

use super::detached_threads::{blocking, stoppable, unless_stalled};
use super::peer_requests::{Call, FillAsked};
use super::shared_task_state::Keeper;
use crate::member_state::instances::Instances;
use anyhow::ensure;
use pgstead_backups::{Progress, Repository, Sender};
use pgstead_types::{BackupId, Bytes, Lsn, Tick};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The leader gives up on a member that makes no progress for this long while it sends missing WAL to a repository. Storing one object
/// takes far less.
const STALL_TIME_MAX: Duration = Duration::from_secs(60);

/// Runs on the leader's node, and asks the other members to send the WAL before `oldest`, where the leader's own WAL begins.
/// Returns `false` if no member has that WAL, and an error if a member that failed may have it.
///
/// If a member makes progress, `stuck_since` is cleared.
pub async fn ask_members(
    keeper: &Keeper,
    oldest: Lsn,
    flushed: Lsn,
    stuck_since: &mut Option<Tick>,
) -> anyhow::Result<bool> {
    let (cluster, mut failures) = (keeper.nodes.cluster(keeper.cluster)?, Vec::new());
    for member in cluster.members.values().filter(|member| member.id != keeper.promotion.leader) {
        let call = Call::Fill(FillAsked {
            id: BackupId::from_uuid(Uuid::now_v7()),
            cluster: cluster.id,
            member: member.id,
            repository: keeper.repository.clone(),
            timeline: keeper.promotion.timeline,
            leader_oldest: oldest,
            flushed,
        });
        let progress = Progress::default();
        let filling = keeper.nodes.follow::<bool>(member.node, &call, &progress);
        match unless_stalled(&progress, STALL_TIME_MAX, filling).await {
            Ok(true) => {
                tracing::info!(cluster = %cluster.spec.name, member = %member.name, repository = %keeper.repository.name, "a standby has sent the WAL that the leader lacks");
                return Ok(true);
            }
            Ok(false) => {}
            Err(error) => {
                stuck_since.take_if(|_| progress.done().bytes > Bytes(0));
                failures.push(format!("{}: {error:#}", member.name));
            }
        }
    }
    ensure!(
        failures.is_empty(),
        "the leader lacks the oldest unsent WAL, and waits for another member to send it ({})",
        failures.join("; ")
    );
    Ok(false)
}

/// Runs on a member's node, and sends the WAL that the leader lacks. It reads only files, so the member's Postgres may be down.
pub async fn fill(instances: Instances, asked: FillAsked, progress: Arc<Progress>) -> anyhow::Result<bool> {
    let FillAsked { cluster, member, repository, timeline, leader_oldest, flushed, .. } = asked;
    let instance = instances.get(member).map_err(anyhow::Error::msg)?;
    let (wal, files) = (instance.wal_on_disk().await?, instance.files());
    if wal.oldest >= leader_oldest {
        return Ok(false);
    }
    let archive = blocking(move || Repository::open(&repository)).await?.archive(cluster);
    // Send as of the current leader's timeline. Its history file says where older timelines end, so a former leader does not send the WAL
    // that a failover has abandoned.
    stoppable(&progress, move |progress| {
        let mut sender = Sender::open(archive, files, &wal.directory, timeline, wal.segment_size, wal.oldest)?;
        sender.fill_gap(leader_oldest, flushed, progress)
    })
    .await
}
