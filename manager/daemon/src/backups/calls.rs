//! What nodes ask each other about backups. A node asks itself the same way.

use super::jobs::JobState;
use crate::network::peers::{Lane, PeerAddress, Peers};
use anyhow::{Context, bail, ensure};
use pgstead_api::backups::JobAsked;
use pgstead_backups::{Contents, Progress, Reuse};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_replication::instance::BackupEnd;
use pgstead_types::record::{ClusterRecord, RepositoryRecord};
use pgstead_types::{BackupId, ClusterId, Incarnation, Lsn, MemberId, NodeId, Timeline};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

pub const PATH: &str = "/internal/backups";
/// Longer than a store is tried, and shorter than the API waits.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// To any node: whether it finds this very repository.
    Find(RepositoryRecord),
    /// To any node: whether it can write there too.
    CheckAccess(RepositoryRecord),
    /// To any node: the same, and whether the key object is intact.
    Check(RepositoryRecord),
    /// To the leader's node: the repository has changed, so its findings may be out of date.
    Look { cluster: ClusterId, repository: String },
    /// To a member's node, answered by a `JobState<Copied>`.
    Copy(CopyAsked),
    /// To a member's node, answered by a `JobState<bool>`: whether the member had the WAL.
    Fill(FillAsked),
    /// To the leader's node, answered by how far each repository has the WAL.
    Sent(ClusterId),
    /// To the leader's node: sends all WAL now.
    Flush { cluster: ClusterId, repository: String },
    /// To the leader's node, answered by the position.
    Mark { cluster: ClusterId, name: String },
    /// To the leader's node, answered by a `JobState<ArchiveView>`.
    Job { cluster: ClusterId, repository: String, id: BackupId, job: JobAsked },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CopyAsked {
    /// New for each attempt.
    pub id: BackupId,
    pub cluster: ClusterId,
    pub source: Incarnation,
    pub repository: RepositoryRecord,
    /// A standby replays up to here first.
    pub after: Lsn,
    pub reuse: Reuse,
}

/// Send the WAL that the repository and the leader both lack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FillAsked {
    /// New for each attempt.
    pub id: BackupId,
    pub cluster: ClusterId,
    pub member: MemberId,
    pub repository: RepositoryRecord,
    /// The leader's timeline, and both ends of the leader's WAL.
    pub timeline: Timeline,
    pub leader_oldest: Lsn,
    pub flushed: Lsn,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Copied {
    pub contents: Contents,
    pub end: BackupEnd,
}

#[derive(Clone)]
pub struct Nodes {
    pub consensus: Consensus<TokioRuntime>,
    pub peers: Peers,
}

impl Nodes {
    pub fn cluster(&self, id: ClusterId) -> anyhow::Result<ClusterRecord> {
        self.consensus.record().clusters.get(&id).cloned().context("the cluster is gone")
    }

    pub async fn ask<T: DeserializeOwned>(&self, node: NodeId, call: &Call) -> anyhow::Result<T> {
        let to = self.consensus.record().nodes.get(&node).map(PeerAddress::from).context("the node was removed")?;
        let answer = self.peers.post_json(&to, Lane::Api, PATH, serde_json::to_vec(call)?, ANSWER_TIME_MAX).await?;
        ensure!(answer.status().is_success(), "{}", String::from_utf8_lossy(answer.body()));
        Ok(serde_json::from_slice(answer.body())?)
    }

    /// Asks again until the job that the call begins has ended.
    pub async fn follow<T: DeserializeOwned>(
        &self,
        node: NodeId,
        call: &Call,
        progress: &Progress,
    ) -> anyhow::Result<T> {
        loop {
            match self.ask(node, call).await? {
                JobState::Running(done) => progress.set(done),
                JobState::Ended(result) => return Ok(result),
                JobState::Failed(why) => bail!(why),
            }
        }
    }

    /// Whether the repository has all that the cluster has committed by now.
    pub async fn flush(&self, cluster: ClusterId, repository: &str, patience: Duration) -> bool {
        let call = Call::Flush { cluster, repository: repository.to_string() };
        matches!(tokio::time::timeout(patience, self.ask_leader(cluster, &call)).await, Ok(Ok(())))
    }

    /// A leader that misses this looks within the hour anyway.
    pub async fn look_again(&self, cluster: ClusterId, repository: &str) {
        let _ = self.ask_leader::<()>(cluster, &Call::Look { cluster, repository: repository.to_string() }).await;
    }

    pub async fn ask_leader<T: DeserializeOwned>(&self, cluster: ClusterId, call: &Call) -> anyhow::Result<T> {
        let node = self.cluster(cluster)?.leader().context("the cluster has no leader now")?.node;
        self.ask(node, call).await
    }
}
