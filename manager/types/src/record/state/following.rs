//! The recorded state of a cluster without a leader: a standby cluster, which follows a source, or a sealed cluster, which has stopped
//! writing for a successor (`docs/decisions/0102-standby-clusters-and-seals.md`).

use super::member::is_false;
use crate::ids::{ClusterId, Incarnation, MemberId, OperationId};
use crate::position::{Epoch, Position, Timeline};
use crate::server_address::ServerAddress;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Makes a cluster a standby cluster. Its head replays the source's WAL, and relays it to the other members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Following {
    pub source: Source,
    /// The cluster's own seal, if it took writes before it began to follow. WAL up to there is never discarded automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_seal: Option<Position>,
}

impl Following {
    pub fn of(source: Source) -> Self {
        Self { source, own_seal: None }
    }
}

/// The origin of a standby cluster's WAL.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// A cluster of this deployment, which the standby cluster is to replace. The standby cluster admits no clients.
    Cluster(ClusterId),
    Server(Box<ServerSource>),
    Repository(RepositorySource),
}

/// A Postgres outside this deployment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerSource {
    pub address: ServerAddress,
    /// The physical slot on the source.
    pub slot: String,
    /// The hosts are the gateways of another deployment, which choose the member and maintain the slot. Otherwise the head looks for the
    /// primary among the hosts, and creates the slot there.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_pgstead: bool,
}

/// The backups and WAL of a cluster in a repository.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RepositorySource {
    pub repository: String,
    pub cluster: ClusterId,
    pub name: String,
    /// The head fetches only WAL that is at least this old.
    pub delay_ms: u64,
}

/// A cluster's undertaking to write no more, so that a successor can take over with every commit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seal {
    /// The upgrade or demotion that needs the seal. It fails if the seal cannot be made.
    pub operation: OperationId,
    pub successor: Successor,
    /// The start of the last leader's shutdown checkpoint. `None` while that leader is still being stopped, and if the record
    /// was recovered from that moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
}

/// The only cluster or server that may write after a seal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Successor {
    Cluster(ClusterId),
    /// An outside follower, by its name.
    Follower(String),
}

/// A step of a standby cluster or of a seal. Needs the format version [`crate::record::MOVING`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StandbyStep {
    /// Records that the first head has its copy. Every later copy must have this system identifier.
    NoteCopied { system_identifier: String },
    /// Begins an epoch in which `head` relays WAL to the other members.
    ChangeHead { epoch: Epoch, head: MemberId, why: String },
    /// Records that every surviving member follows the source, so the entries that a recovery has lost held no promotion.
    EndRecovery,
    /// Opens the election that makes a standby cluster an ordinary one.
    EndFollowing(FollowingEnd),
    /// Stops the leader as a switchover would. Any new epoch before `NoteSealed` drops the seal.
    BeginSeal { operation: OperationId, successor: Successor },
    /// Records the stopped leader's shutdown checkpoint. No election opens from now on, except by `Unseal`.
    NoteSealed { position: Position },
    /// Lets the cluster write again. The proposer must know that the successor has not taken writes, and never will.
    Unseal { why: String },
    /// Makes a sealed cluster a standby cluster, or gives a standby cluster another source.
    Follow { source: Source },
}

/// The facts with which a standby cluster's first election opens.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FollowingEnd {
    /// The end of the head's WAL. The first leader has at least this much.
    pub position: Position,
    /// The other members that have all WAL up to `position`. The election needs the promise of one of them, or of the head.
    pub holders: BTreeSet<Incarnation>,
    /// The members whose WAL is not known to be a prefix of the head's.
    pub rebuild: BTreeSet<MemberId>,
    /// The highest timeline that the source is known to have assigned.
    pub last_timeline: Timeline,
    /// The member that should lead in place of the head, if it has as much WAL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred: Option<MemberId>,
}
