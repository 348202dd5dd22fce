//! The requests about backups that nodes send to each other. A node sends requests to itself in the same way.

use super::jobs::JobState;
use crate::network::calls::{self, CallError, Declined, Raw};
use crate::network::peers::{PeerAddress, Peers};
use anyhow::{Context, bail};
use http::StatusCode;
use pgstead_api::backups::JobAsked;
use pgstead_backups::{Contents, Progress, Reuse};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_replication::instance::BackupEnd;
use pgstead_types::record::{ClusterRecord, RepositoryRecord};
use pgstead_types::{BackupId, ClusterId, Incarnation, Lsn, MemberId, NodeId, Timeline};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time limit is longer than the retries against an object store, and shorter than the API's timeout.
pub const ASK: calls::Call<Call, Raw> = calls::Call::new("/internal/backups", Duration::from_secs(30));

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    /// Asks any node whether it finds this exact repository at its location.
    Find(RepositoryRecord),
    /// Asks any node whether it finds the repository and can write to it.
    CheckAccess(RepositoryRecord),
    /// Like `CheckAccess`, and also checks that the repository's key object is intact.
    Check(RepositoryRecord),
    /// Tells the leader's node to list the repository again, because its contents have changed.
    Look { cluster: ClusterId, repository: String },
    /// Asks a member's node to copy the member's files for a backup. The answer is a `JobState<Copied>`.
    Copy(CopyAsked),
    /// Asks a member's node to send WAL that the leader lacks. The answer is a `JobState<bool>`: whether the member had that WAL.
    Fill(FillAsked),
    /// Asks the leader's node up to which LSN each repository has the WAL.
    Sent(ClusterId),
    /// Asks the leader's node to send all flushed WAL to the repository now.
    Flush { cluster: ClusterId, repository: String },
    /// Asks the leader's node to create a restore point. The answer is its LSN.
    Mark { cluster: ClusterId, name: String },
    /// Asks the leader's node to run a backup or a verification. The answer is a `JobState<ArchiveView>`.
    Job { cluster: ClusterId, repository: String, id: BackupId, job: JobAsked },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CopyAsked {
    /// The id of the job that copies the files. Each attempt has a new id.
    pub id: BackupId,
    pub cluster: ClusterId,
    pub source: Incarnation,
    pub repository: RepositoryRecord,
    /// A standby must replay up to this LSN, from the leader's checkpoint for this backup, before its files are copied. It is 0 if the
    /// leader itself is copied.
    pub after: Lsn,
    pub reuse: Reuse,
}

/// A request to a member's node to send the WAL that both the repository and the leader lack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FillAsked {
    /// The id of the job that sends the missing WAL. Each attempt has a new id.
    pub id: BackupId,
    pub cluster: ClusterId,
    pub member: MemberId,
    pub repository: RepositoryRecord,
    /// The leader's current timeline, on which the other member sends the missing WAL. `leader_oldest` and `flushed` are the oldest and the
    /// newest LSN of the leader's WAL.
    pub timeline: Timeline,
    pub leader_oldest: Lsn,
    pub flushed: Lsn,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Copied {
    pub contents: Contents,
    pub end: BackupEnd,
}

/// A copy has failed because the member's own data is damaged.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct DamagedMember(pub String);

/// The status with which [`DamagedMember`] travels between nodes.
const DAMAGED: StatusCode = StatusCode::UNPROCESSABLE_ENTITY;

/// The answer to a request that has failed.
pub fn declined(error: anyhow::Error) -> Declined {
    let status = if error.is::<DamagedMember>() { DAMAGED } else { StatusCode::CONFLICT };
    Declined { status, why: format!("{error:#}") }
}

/// Whether this node or the other one has found that the member's own data is damaged.
pub fn blames_member(error: &anyhow::Error) -> bool {
    error.downcast_ref::<pgstead_backups::Error>().is_some_and(pgstead_backups::Error::blames_member)
        || error.downcast_ref::<CallError>().and_then(CallError::status) == Some(DAMAGED)
}

#[derive(Clone)]
pub struct Nodes {
    pub consensus: Consensus<TokioRuntime>,
    pub peers: Peers,
    /// The results of this node's backups, until the controller has recorded them.
    pub ended: super::ended::EndedBackups,
}

impl Nodes {
    pub fn cluster(&self, id: ClusterId) -> anyhow::Result<ClusterRecord> {
        self.consensus.record().clusters.get(&id).cloned().context("the cluster is gone")
    }

    pub async fn ask<T: DeserializeOwned>(&self, node: NodeId, call: &Call) -> anyhow::Result<T> {
        let to = self.consensus.record().nodes.get(&node).map(PeerAddress::from).context("the node was removed")?;
        Ok(serde_json::from_slice(&self.peers.ask(&to, ASK, call).await?.0)?)
    }

    /// Starts a job on a node, and repeats the request until the job has ended.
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

    /// Makes the leader send its WAL. Returns whether the repository then has all commits up to now.
    pub async fn flush(&self, cluster: ClusterId, repository: &str, patience: Duration) -> bool {
        let call = Call::Flush { cluster, repository: repository.to_string() };
        matches!(tokio::time::timeout(patience, self.ask_leader(cluster, &call)).await, Ok(Ok(())))
    }

    /// Tells the leader's node to list the repository again. Errors are ignored, because the leader lists it every hour anyway.
    pub async fn look_again(&self, cluster: ClusterId, repository: &str) {
        let _ = self.ask_leader::<()>(cluster, &Call::Look { cluster, repository: repository.to_string() }).await;
    }

    pub async fn ask_leader<T: DeserializeOwned>(&self, cluster: ClusterId, call: &Call) -> anyhow::Result<T> {
        let node = self.cluster(cluster)?.leader().context("the cluster has no leader now")?.node;
        self.ask(node, call).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_member_is_known_by_the_type_of_its_error_also_on_another_node() {
        let sent = |error: anyhow::Error| anyhow::Error::new(CallError::Declined(declined(error)));
        assert!(blames_member(&pgstead_backups::Error::Corrupt { path: "base/1/2".into(), block: 3 }.into()));
        assert!(blames_member(&sent(DamagedMember("block 3".into()).into())));
        assert!(!blames_member(&sent(pgstead_backups::Error::Stopped.into())));
    }
}
