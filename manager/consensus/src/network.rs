//! Raft's calls as messages: their wire format, the `Transport` that carries them, and openraft's network on top of it.
//!
//! A message names its deployment, sender and receiver. A node refuses a message for another node, which can arrive after an address was
//! reassigned.

use crate::append_stream::{self, Answers, Sent};
use crate::pre_votes::PreVotes;
use crate::sealed::{HandedOn, Seal, WitnessCall};
use crate::snapshot_chunks::{self, SnapshotChunk};
use crate::store::envelope::{Ballot, LogPosition, StoredEntry, StoredSnapshot};
use crate::store::{AddressBook, Flush, Flushed, snapshot_bytes};
use crate::timing::Timing;
use crate::type_config::{LogId, RaftAddress, Snapshot, TypeConfig, Vote};
use futures::Stream;
use futures::future::{BoxFuture, Either, select};
use futures::stream::BoxStream;
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout as RaftTimeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{AsyncRuntime, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use pgstead_types::record::Record;
use pgstead_types::{DeploymentId, NodeId, RecoveryId};
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// From this round trip on, the leader syncs entries before it sends them. The follower then needs no second message to apply them.
/// On a shorter line, that message costs less than two syncs in a row.
const FAR: Duration = Duration::from_millis(10);

/// A call from one node to another.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RaftRpc {
    pub deployment: DeploymentId,
    /// The recovery that the sender's group came from, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryId>,
    pub from: NodeId,
    pub to: NodeId,
    pub call: RaftCall,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftCall {
    /// Log entries, or none: then it is a heartbeat.
    Append {
        ballot: Ballot,
        previous: Option<LogPosition>,
        entries: Vec<StoredEntry>,
        committed: Option<LogPosition>,
        /// The leader has these entries on its own disk. Older nodes neither send nor read it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        leader_has_flushed: bool,
    },
    Vote {
        ballot: Ballot,
        last: Option<LogPosition>,
        leadership_transfer: bool,
    },
    /// Would you vote for me? Nothing is written for it.
    PreVote {
        ballot: Ballot,
        last: Option<LogPosition>,
        leadership_transfer: bool,
    },
    Snapshot {
        ballot: Ballot,
        snapshot: StoredSnapshot,
    },
    /// A part of a large snapshot. The last part is answered like a whole snapshot.
    SnapshotChunk {
        ballot: Ballot,
        chunk: SnapshotChunk,
    },
    TransferLeader {
        from_leader: Ballot,
        to: NodeId,
        last: Option<LogPosition>,
    },
    /// The only kind of call that a transport may carry to a witness.
    Witness(WitnessCall),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RaftReply {
    Append(AppendReply),
    Vote {
        ballot: Ballot,
        granted: bool,
        last: Option<LogPosition>,
    },
    Snapshot {
        ballot: Ballot,
    },
    /// The node waits for the next chunk.
    SnapshotChunk,
    TransferLeader {
        refused: Option<String>,
    },
    HandedOn(HandedOn),
    /// The node does not take part: it has stopped, or the message was not for it.
    Refused {
        why: String,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AppendReply {
    Success,
    /// The follower accepted the entries only up to this position.
    Partial(Option<LogPosition>),
    /// The entry before them is not there.
    Conflict,
    HigherVote(Ballot),
}

/// The message or its answer did not arrive. The receiver may have acted on it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{why}")]
pub struct TransportError {
    pub why: String,
}

/// Carries messages. One instance serves all peers and both runtimes.
///
/// `address` is the recorded one; a transport that knows a node to be elsewhere meanwhile (it has announced itself) may
/// use that. It must check that the peer is `to`, and give up after `timeout`.
pub trait Transport: Send + Sync + 'static {
    fn call(
        &self,
        to: NodeId,
        address: &RaftAddress,
        rpc: RaftRpc,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<RaftReply, TransportError>>;

    /// The measured round trip to a peer, or zero. No safety rests on it.
    fn round_trip(&self, _to: NodeId) -> Duration {
        Duration::ZERO
    }
}

/// Gives the seal for a peer that is the witness.
pub(crate) type SealFor = Arc<dyn Fn(NodeId) -> Option<Seal> + Send + Sync>;

/// The same call for a witness. `None` if it has no such form.
fn for_witness(seal: &Seal, call: RaftCall) -> Option<RaftCall> {
    Some(RaftCall::Witness(match call {
        RaftCall::Append { ballot, previous, entries, .. } => {
            WitnessCall::Append { ballot, previous, entries: seal.entries(previous, &entries) }
        }
        RaftCall::Vote { ballot, last, leadership_transfer } => WitnessCall::Vote { ballot, last, leadership_transfer },
        RaftCall::PreVote { ballot, last, .. } => WitnessCall::PreVote { ballot, last },
        RaftCall::Witness(sealed) => sealed,
        RaftCall::Snapshot { .. } | RaftCall::SnapshotChunk { .. } | RaftCall::TransferLeader { .. } => return None,
    }))
}

/// Makes a connection per peer and purpose; they share the transport, which may share its streams.
pub(crate) struct NetworkFactory {
    pub deployment: DeploymentId,
    pub recovery: Option<RecoveryId>,
    pub node: NodeId,
    pub transport: Arc<dyn Transport>,
    pub addresses: AddressBook,
    pub timing: Timing,
    pub flush: Flush,
    pub flushed: Flushed,
    pub pre_votes: PreVotes,
    pub seal_for: SealFor,
}

#[derive(Clone)]
pub(crate) struct Connection {
    deployment: DeploymentId,
    recovery: Option<RecoveryId>,
    node: NodeId,
    to: NodeId,
    transport: Arc<dyn Transport>,
    addresses: AddressBook,
    timing: Timing,
    flush: Flush,
    flushed: Flushed,
    pre_votes: PreVotes,
    seal_for: SealFor,
}

impl<R: AsyncRuntime> RaftNetworkFactory<TypeConfig<R>> for NetworkFactory {
    type Network = Connection;

    async fn new_client(&mut self, target: NodeId, address: &RaftAddress) -> Connection {
        if self.addresses.get(target).is_none() {
            self.addresses.note(target, address);
        }
        Connection {
            deployment: self.deployment,
            recovery: self.recovery,
            node: self.node,
            to: target,
            transport: self.transport.clone(),
            addresses: self.addresses.clone(),
            timing: self.timing,
            flush: self.flush,
            flushed: self.flushed.clone(),
            pre_votes: self.pre_votes.clone(),
            seal_for: self.seal_for.clone(),
        }
    }
}

impl Connection {
    /// The timeout for a Raft call without entries. openraft waits for an answer beyond the limits of `option`, and counts it.
    fn answer_limit(&self, option: &RPCOption) -> Duration {
        option.soft_ttl().max(self.timing.answer_limit())
    }

    async fn call<R: AsyncRuntime>(
        &self,
        action: RPCTypes,
        call: RaftCall,
        limit: Duration,
    ) -> Result<RaftReply, RPCError<TypeConfig<R>>> {
        let Some(address) = self.addresses.get(self.to) else {
            return Err(Unreachable::from_string(format!("no address of node {} is known", self.to)).into());
        };
        let call = match (self.seal_for)(self.to) {
            Some(seal) => for_witness(&seal, call),
            None => Some(call),
        };
        let Some(call) = call else {
            return Err(Unreachable::from_string(format!("node {} is a witness", self.to)).into());
        };
        let rpc = RaftRpc { deployment: self.deployment, recovery: self.recovery, from: self.node, to: self.to, call };
        // The transport gets the timeout too. This outer timeout holds even if the transport ignores it.
        match R::timeout(limit, self.transport.call(self.to, &address, rpc, limit)).await {
            Ok(Ok(RaftReply::Refused { why })) => Err(Unreachable::from_string(why).into()),
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error)) => Err(Unreachable::from_string(format!("{address}: {error}")).into()),
            Err(_) => Err(RaftTimeout { action, id: self.node, target: self.to, timeout: limit }.into()),
        }
    }

    async fn append<R: AsyncRuntime>(
        &self,
        rpc: AppendEntriesRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        let limit = match rpc.entries.is_empty() {
            true => self.answer_limit(&option),
            false => option.soft_ttl().max(self.timing.append_limit()),
        };
        let (last, round_trip) = (rpc.entries.last().map(|entry| entry.log_id), self.transport.round_trip(self.to));
        let leader_has_flushed = match last.filter(|_| round_trip >= FAR) {
            // A longer wait would cost more than it saves. It also lets two followers commit without a leader whose disk hangs.
            Some(last) => R::timeout(round_trip / 2, self.flushed.reach(last.into())).await.is_ok(),
            None => false,
        };
        let call = RaftCall::Append {
            ballot: rpc.vote.into(),
            previous: rpc.prev_log_id.map(Into::into),
            entries: rpc.entries.iter().map(StoredEntry::from).collect(),
            committed: rpc.leader_commit.map(Into::into),
            leader_has_flushed,
        };
        match self.call::<R>(RPCTypes::AppendEntries, call, limit).await? {
            RaftReply::Append(AppendReply::Success) => Ok(Ok(last.or(rpc.prev_log_id))),
            RaftReply::Append(AppendReply::Partial(upto)) => Ok(Ok(upto.map(Into::into))),
            RaftReply::Append(AppendReply::HigherVote(ballot)) => Ok(Err(AppendError::HigherVote(ballot.into()))),
            // Without a hint, openraft finds the end of the common log by a binary search.
            reply @ RaftReply::Append(AppendReply::Conflict) => match rpc.prev_log_id {
                Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
                None => Err(unexpected::<R>("first append", &reply)),
            },
            other => Err(unexpected::<R>("append", &other)),
        }
    }

    async fn send_snapshot<R: AsyncRuntime>(
        &self,
        ballot: Ballot,
        snapshot: Snapshot,
        limit: Duration,
    ) -> Result<RaftReply, RPCError<TypeConfig<R>>> {
        let (action, stored) = (RPCTypes::InstallSnapshot, StoredSnapshot::from(&snapshot));
        let seal = (self.seal_for)(self.to);
        if seal.is_none() && !snapshot_bytes::is_large(&snapshot.snapshot) {
            return self.call::<R>(action, RaftCall::Snapshot { ballot, snapshot: stored }, limit).await;
        }
        // Raft retries several times a second for a node that is down. A heartbeat finds that out before the record is encoded.
        let heartbeat = RaftCall::Append {
            ballot,
            previous: None,
            entries: Vec::new(),
            committed: None,
            leader_has_flushed: false,
        };
        if let RaftReply::Append(AppendReply::HigherVote(ballot)) = self.call::<R>(action, heartbeat, limit).await? {
            return Ok(RaftReply::Snapshot { ballot });
        }
        if let Some(seal) = seal {
            let snapshot = match self.flush.compute::<R, _>(move || seal.snapshot(&stored)).await {
                Ok(snapshot) => snapshot,
                Err(error) => return Err(NetworkError::from_string(error.to_string()).into()),
            };
            return self
                .call::<R>(action, RaftCall::Witness(WitnessCall::Snapshot { ballot, snapshot }), 10 * limit)
                .await;
        }
        let last = stored.last;
        let bytes = match self.flush.compute::<R, _>(move || snapshot_bytes::encode(&stored)).await {
            Ok(bytes) => bytes,
            Err(error) => return Err(NetworkError::from_string(error.to_string()).into()),
        };
        let (mut chunks, mut reply) = (snapshot_chunks::split(last, &bytes).peekable(), RaftReply::SnapshotChunk);
        while let Some(chunk) = chunks.next() {
            // The node reads and saves the whole record before it answers the last chunk.
            let limit = if chunks.peek().is_none() { 10 * limit } else { limit };
            reply = self.call::<R>(action, RaftCall::SnapshotChunk { ballot, chunk }, limit).await?;
        }
        Ok(reply)
    }

    async fn ask_for_vote<R: AsyncRuntime>(
        &self,
        call: RaftCall,
        limit: Duration,
    ) -> Result<VoteResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        match self.call::<R>(RPCTypes::Vote, call, limit).await? {
            RaftReply::Vote { ballot, granted, last } => {
                Ok(VoteResponse { vote: ballot.into(), vote_granted: granted, last_log_id: last.map(Into::into) })
            }
            other => Err(unexpected::<R>("vote", &other)),
        }
    }
}

fn unexpected<R: AsyncRuntime>(call: &str, reply: &RaftReply) -> RPCError<TypeConfig<R>> {
    NetworkError::from_string(format!("a {call} was answered with {reply:?}")).into()
}

impl<R: AsyncRuntime> RaftNetworkV2<TypeConfig<R>> for Connection {
    type SnapshotData = Arc<Record>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        self.append::<R>(rpc, option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>>>, RPCError<TypeConfig<R>>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + OptionalSend + Unpin + 'static,
    {
        let connection = self.clone();
        let send = move |rpc: AppendEntriesRequest<TypeConfig<R>>| -> Sent<R> {
            let (connection, option) = (connection.clone(), option.clone());
            Box::pin(async move { connection.append::<R>(rpc, option).await })
        };
        let answers: Answers<R> = append_stream::answers::<R>(input, send);
        Box::pin(async move {
            let answers: BoxStream<'s, _> = answers;
            Ok(answers)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        let (ballot, last, leadership_transfer) = vote_parts::<R>(rpc);
        self.ask_for_vote(RaftCall::Vote { ballot, last, leadership_transfer }, self.answer_limit(&option)).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        let (ballot, last, leadership_transfer) = vote_parts::<R>(rpc);
        let _unanswered = self.pre_votes.begin(self.to, last);
        self.ask_for_vote(RaftCall::PreVote { ballot, last, leadership_transfer }, self.answer_limit(&option)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<R>>, StreamingError<TypeConfig<R>>> {
        let sent = Box::pin(self.send_snapshot::<R>(vote.into(), snapshot, option.soft_ttl()));
        match select(Box::pin(cancel), sent).await {
            Either::Left((closed, _)) => Err(closed.into()),
            Either::Right((reply, _)) => match reply? {
                RaftReply::Snapshot { ballot } => Ok(SnapshotResponse::new(ballot.into())),
                other => Err(unexpected::<R>("snapshot", &other).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig<R>>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>> {
        // A witness needs no notice: the successor's request for its vote says that the leader has stepped down.
        if (self.seal_for)(self.to).is_some() {
            return Ok(Ok(()));
        }
        let call = RaftCall::TransferLeader {
            from_leader: (*rpc.from_leader()).into(),
            to: *rpc.to_node_id(),
            last: rpc.last_log_id().copied().map(Into::into),
        };
        match self.call::<R>(RPCTypes::TransferLeader, call, self.answer_limit(&option)).await? {
            RaftReply::TransferLeader { refused: None } => Ok(Ok(())),
            RaftReply::TransferLeader { refused: Some(why) } => Err(NetworkError::from_string(why).into()),
            other => Err(unexpected::<R>("transfer of leadership", &other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let every = self.timing.election_min / 4;
        Some(Backoff::new(std::iter::repeat(every)))
    }
}

fn vote_parts<R: AsyncRuntime>(rpc: VoteRequest<TypeConfig<R>>) -> (Ballot, Option<LogPosition>, bool) {
    (rpc.vote.into(), rpc.last_log_id.map(|id: LogId| id.into()), rpc.leadership_transfer_from.is_some())
}
