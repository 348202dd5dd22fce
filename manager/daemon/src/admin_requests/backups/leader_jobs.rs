//! Follows a backup or a verification on the leader's node. The client's next poll starts it again after a change of leader.

use super::api_errors::refused;
use crate::backups::jobs::{ANSWER_AFTER, JobState};
use crate::backups::peer_requests::{Call, Nodes};
use pgstead_api::backend::Rejected;
use pgstead_api::backups::JobAsked;
use pgstead_api::view::JobView;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{BackupId, ClusterId, Epoch};

pub async fn follow(
    nodes: &Nodes,
    cluster: ClusterId,
    repository: String,
    id: BackupId,
    job: JobAsked,
) -> Result<JobView, Rejected> {
    // A change of leader stops the members under the job. It may begin and end while one request waits for its answer.
    let asked_in = nodes.cluster(cluster).ok().as_ref().and_then(settled_epoch);
    let is_interrupted =
        |held: ClusterRecord| held.check_active().is_ok() && (asked_in.is_none() || settled_epoch(&held) != asked_in);
    let waiting = match nodes.ask_leader(cluster, &Call::Job { cluster, repository, id, job }).await {
        Ok(JobState::Running(done)) => return Ok(JobView { id, progress: done.to_string(), result: None }),
        Ok(JobState::Ended(archive)) => return Ok(JobView { id, progress: "done".into(), result: Some(archive) }),
        Ok(JobState::Failed(why)) if nodes.cluster(cluster).is_ok_and(is_interrupted) => {
            format!("waiting for the next leader: {why}")
        }
        Ok(JobState::Failed(why)) => return Err(refused(why)),
        Err(why) => format!("waiting for the leader: {why:#}"),
    };
    tokio::time::sleep(ANSWER_AFTER).await;
    Ok(JobView { id, progress: waiting, result: None })
}

/// `None` during a change of leader.
fn settled_epoch(cluster: &ClusterRecord) -> Option<Epoch> {
    (cluster.switchover.is_none() && cluster.has_stable_roles()).then_some(cluster.epoch)
}
