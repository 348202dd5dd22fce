//! One node of the Raft group: opens the store, proposes commands, reads the record, and answers its peers.

use crate::leadership::{Leadership, Watched};
use crate::network::{AppendReply, RaftCall, RaftReply, RaftRpc, Transport};
use crate::published::Published;
use crate::running_raft::{LogPolicy, OpenError, OpenOptions, RunningRaft, why_stopped};
use crate::snapshot_chunks::Assembly;
use crate::store::envelope::{Ballot, StoredSnapshot};
use crate::store::{Flush, StoreError, chain, snapshot_bytes};
use crate::timing::Timing;
use crate::type_config::{Change, RaftAddress, TypeConfig};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{
    ClientWriteError, Fatal, ForwardReason, ForwardToLeader, InitializeError as RaftInitializeError,
    LinearizableReadError, RaftError,
};
use openraft::raft::{AppendEntriesRequest, AppendError, ReadPolicy, TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::{AsyncRuntime, Instant, LinearizerOption};
use pgstead_types::record::{Applied, Command, Record, Refusal};
use pgstead_types::{DeploymentId, NodeId, RecoveryId, Tick};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Why a proposal has no answer from the record.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was recorded.
    #[error("this node does not lead{}", leader.map(|leader| format!("; node {leader} does")).unwrap_or_default())]
    NotLeader { leader: Option<NodeId> },
    /// Nothing was recorded.
    #[error("too few voters answer this leader; nothing was recorded")]
    NoQuorum,
    /// The command may have been recorded, or may still be. Check the record before you retry.
    #[error("no answer from a quorum within {} ms; the change may have been recorded", waited.as_millis())]
    OutcomeUnknown { waited: Duration },
    /// The node lost the Raft leadership. The next leader may or may not have kept the command.
    #[error("this node lost the leadership during the request; the change may have been recorded")]
    LeadershipLost,
    #[error("this node takes no part in consensus any more: {why}")]
    Stopped { why: String },
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InitializeError {
    #[error("this node already has a record; a deployment is initialized only once, on its first node")]
    AlreadyInitialized,
    #[error("this node takes no part in consensus any more: {why}")]
    Stopped { why: String },
}

/// A node of the replicated record. Cheap to clone; all clones are the same node.
pub struct Consensus<R: AsyncRuntime> {
    pub(crate) inner: Arc<Inner<R>>,
}

pub(crate) struct Inner<R: AsyncRuntime> {
    pub node: NodeId,
    pub deployment: DeploymentId,
    recovery: Option<RecoveryId>,
    pub timing: Timing,
    pub flush: Flush,
    pub log: LogPolicy,
    pub transport: Arc<dyn Transport>,
    pub running: Mutex<Arc<RunningRaft<R>>>,
    pub published: Arc<Published<R>>,
    pub is_forked: AtomicBool,
    assembly: Assembly,
    /// When a leader last said something that this node took.
    leader_heard: Mutex<Option<R::Instant>>,
}

impl<R: AsyncRuntime> Clone for Consensus<R> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

impl<R: AsyncRuntime> Consensus<R> {
    /// Opens the store and starts Raft. When this returns, `record()` has all entries that were known to be committed.
    pub async fn open(options: OpenOptions) -> Result<Self, OpenError> {
        let OpenOptions { node, deployment, flush, timing, log, .. } = options;
        let (transport, published) = (options.transport.clone(), Arc::new(Published::new(node)));
        let running = RunningRaft::start(options, &published).await?;
        let inner = Inner {
            node,
            deployment,
            recovery: running.recovery,
            timing,
            flush,
            log,
            transport,
            running: Mutex::new(Arc::new(running)),
            published,
            is_forked: AtomicBool::new(false),
            assembly: Assembly::default(),
            leader_heard: Mutex::new(None),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub(crate) fn running(&self) -> Arc<RunningRaft<R>> {
        self.inner.running.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn node(&self) -> NodeId {
        self.inner.node
    }

    /// The recovery that this node's group came from, if any.
    pub fn recovery(&self) -> Option<RecoveryId> {
        self.inner.recovery
    }

    /// Since a leader last said something that this node took; `None` if none has since the start. `leadership()` goes on naming a
    /// leader that is silent until another one is elected.
    pub fn leader_heard_ago(&self) -> Option<Duration> {
        let heard = *self.inner.leader_heard.lock().unwrap_or_else(PoisonError::into_inner);
        self.inner.published.relay_overdue().or(heard.map(|at| at.elapsed()))
    }

    /// Founds the record with this node as its only voter. On the first node of a deployment, once.
    pub async fn initialize(&self, address: RaftAddress) -> Result<(), InitializeError> {
        self.running().addresses.note(self.inner.node, &address);
        match self.running().raft.initialize(BTreeMap::from([(self.inner.node, address)])).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(RaftInitializeError::NotAllowed(_))) => Err(InitializeError::AlreadyInitialized),
            Err(RaftError::APIError(other)) => Err(InitializeError::Stopped { why: other.to_string() }),
            Err(RaftError::Fatal(fatal)) => Err(InitializeError::Stopped { why: self.why_stopped(&fatal) }),
        }
    }

    /// Asks the leader, which must be this node, to record a change. The answer is the record's own, the same on all
    /// nodes, or the reason why there is none within `limit`.
    pub async fn propose(&self, command: Command, limit: Duration) -> Result<Result<Applied, Refusal>, ProposeError> {
        // The record's own refusal would come too late: by then Raft has sent the entry to every member.
        if let Err(refusal) = self.record().check_may_propose(&command) {
            return Ok(Err(refusal));
        }
        let change = Change::stored_form_of(command);
        if let Change::Unknown(unreadable) = &change {
            let why = format!("the change cannot be stored, and nothing was changed: {}", unreadable.why);
            return Ok(Err(Refusal::Conflict { why }));
        }
        let attempts = async {
            match self.write(change.clone()).await {
                Err(ProposeError::NoQuorum) if self.is_heard_after_all(limit).await => self.write(change).await,
                other => other,
            }
        };
        R::timeout(limit, attempts).await.unwrap_or(Err(ProposeError::OutcomeUnknown { waited: limit }))
    }

    async fn write(&self, change: Change) -> Result<Result<Applied, Refusal>, ProposeError> {
        let written = self.running().raft.client_write(change).await;
        written.map(|response| response.data).map_err(|error| self.propose_error(error))
    }

    /// Checks whether a quorum confirms this leader now. A newly elected or briefly partitioned leader accepts no proposals before that.
    pub(crate) async fn is_heard_after_all(&self, limit: Duration) -> bool {
        self.confirm_leadership(limit.min(self.inner.timing.election_max)).await.is_ok()
    }

    /// Returns once a quorum has confirmed, after the call began, that this node still leads, and `record()` holds
    /// everything that this node had applied or knew as committed. A far follower may already have applied later entries.
    /// ReadIndex: no clock is believed.
    pub async fn confirm_leadership(&self, limit: Duration) -> Result<(), ProposeError> {
        let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(limit);
        match R::timeout(limit, self.running().raft.ensure_linearizable(option)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(not_leader::<R>(&forward))
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
                Err(ProposeError::NoQuorum)
            }
            Ok(Err(RaftError::Fatal(fatal))) => Err(ProposeError::Stopped { why: self.why_stopped(&fatal) }),
        }
    }

    /// The record as far as this node has applied it. On the leader, after `confirm_leadership`, it is the latest.
    pub fn record(&self) -> Arc<Record> {
        self.inner.published.record.get()
    }
    pub fn watch_record(&self) -> Watched<R, Arc<Record>> {
        self.inner.published.record.clone()
    }
    pub fn leadership(&self) -> Leadership {
        self.inner.published.leadership.get()
    }
    pub fn watch_leadership(&self) -> Watched<R, Leadership> {
        self.inner.published.leadership.clone()
    }

    /// When this node began the write to its store that has not returned yet, if there is one.
    pub fn writing_since(&self) -> Option<Tick> {
        self.running().writer.writing_since()
    }

    /// Why this node takes no part any more, once that is so: its disk failed, it met an entry that it cannot read, or
    /// it was stopped.
    pub async fn stopped(&self) -> Arc<str> {
        let mut stopped = self.inner.published.stopped.clone();
        match stopped.wait_until(Option::is_some).await {
            Ok(Some(why)) => why,
            _ => "stopped".into(),
        }
    }

    /// Ends this node's part, for all clones, and gives its file back. A process that ends without it loses nothing that
    /// was acknowledged.
    pub async fn stop(&self) {
        self.running().stop().await;
    }

    /// Answers a Raft message that a peer has passed to its `Transport::call`.
    pub async fn handle(&self, rpc: RaftRpc) -> RaftReply {
        let refused = |why: String| RaftReply::Refused { why };
        if rpc.deployment != self.inner.deployment {
            return refused(format!("this node belongs to deployment {}", self.inner.deployment));
        }
        if rpc.recovery != self.inner.recovery {
            return refused(match self.inner.recovery {
                Some(own) => format!(
                    "this node's group was recovered ({own}) and the caller is in a different group; join the \
                     caller with `pgstead node recover-quorum --join {own}`"
                ),
                None => "this node's group was never recovered, and the caller's was; stop this node's daemon".into(),
            });
        }
        if rpc.to != self.inner.node {
            return refused(format!("this is node {}, not {}", self.inner.node, rpc.to));
        }
        let (running, record) = (self.running(), self.record());
        if record.is_excerpt() && !record.is_keeper(self.inner.node) && !running.has_log() {
            return refused("this node is a worker, and has not heard that it is to keep the full record".into());
        }
        if matches!(rpc.call, RaftCall::TransferLeader { to, .. } if to == self.inner.node) && !running.may_stand() {
            return refused("this node has not caught up with the log".into());
        }
        if let Some(why) = self.stop_if_forked(&running, &rpc.call).await {
            return refused(why);
        }
        let denies_vote = match rpc.call {
            // The erased log may have had committed entries that the candidate lacks.
            RaftCall::Vote { last, .. } | RaftCall::PreVote { last, .. } if last < running.erased => true,
            RaftCall::PreVote { last, .. } => {
                self.inner.timing.allows_for_distance() && running.pre_votes.outranks(self.inner.node, rpc.from, last)
            }
            _ => false,
        };
        if denies_vote {
            let ballot = self.running().raft.metrics().borrow_watched().vote.into();
            return RaftReply::Vote { ballot, granted: false, last: None };
        }
        self.answer(&running, rpc.call).await.unwrap_or_else(|fatal| refused(self.why_stopped(&fatal)))
    }

    async fn answer(&self, running: &RunningRaft<R>, call: RaftCall) -> Result<RaftReply, Fatal<TypeConfig<R>>> {
        let raft = &running.raft;
        Ok(match call {
            RaftCall::Append { ballot, previous, entries, committed, leader_has_flushed } => {
                let on_both_disks = entries.last().map(|entry| entry.at).filter(|_| leader_has_flushed);
                let request = AppendEntriesRequest {
                    vote: ballot.into(),
                    prev_log_id: previous.map(Into::into),
                    entries: entries.into_iter().map(Into::into).collect(),
                    leader_commit: committed.map(Into::into),
                };
                let reply = match raft.append_entries(request).await.map_err(RaftError::unwrap_fatal)? {
                    // openraft accepts all entries of a request, or none.
                    Ok(_) => AppendReply::Success,
                    Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
                    Err(AppendError::HigherVote(vote)) => AppendReply::HigherVote(vote.into()),
                };
                if !matches!(reply, AppendReply::HigherVote(_)) {
                    let mut heard = self.inner.leader_heard.lock().unwrap_or_else(PoisonError::into_inner);
                    *heard = Some(<R::Instant as Instant>::now());
                }
                // openraft answers with a success only after the sync.
                if let Some(last) = on_both_disks.filter(|_| reply == AppendReply::Success) {
                    running.commit_with_leader(self.inner.node, ballot, last).await?;
                }
                RaftReply::Append(reply)
            }
            RaftCall::Vote { ballot, last, leadership_transfer } => {
                let mut request = VoteRequest::new(ballot.into(), last.map(Into::into));
                if leadership_transfer {
                    request.leadership_transfer_from = running.predecessor_of(ballot).await?;
                }
                vote_reply(raft.vote(request).await.map_err(RaftError::unwrap_fatal)?)
            }
            RaftCall::PreVote { ballot, last, .. } => {
                let request = VoteRequest::new(ballot.into(), last.map(Into::into));
                vote_reply(raft.pre_vote(request).await.map_err(RaftError::unwrap_fatal)?)
            }
            RaftCall::Snapshot { ballot, snapshot } => install(running, ballot, snapshot).await?,
            RaftCall::SnapshotChunk { ballot, chunk } => match self.inner.assembly.add(ballot, &chunk) {
                Ok(None) => RaftReply::SnapshotChunk,
                Ok(Some(bytes)) => match self.inner.flush.compute::<R, _>(move || snapshot_bytes::decode(&bytes)).await
                {
                    Ok(snapshot) => install(running, ballot, snapshot).await?,
                    Err(error) => RaftReply::Refused { why: format!("the snapshot cannot be read: {error}") },
                },
                Err(why) => RaftReply::Refused { why },
            },
            RaftCall::TransferLeader { from_leader, to, last } => {
                let request = TransferLeaderRequest::new(from_leader.into(), to, last.map(Into::into));
                let refused = raft.handle_transfer_leader(request).await?.err();
                RaftReply::TransferLeader { refused: refused.map(|error| error.to_string()) }
            }
            RaftCall::Witness(_) => RaftReply::Refused { why: "this node is no witness".into() },
        })
    }

    pub(crate) fn propose_error(
        &self,
        error: RaftError<TypeConfig<R>, ClientWriteError<TypeConfig<R>>>,
    ) -> ProposeError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => not_leader::<R>(&forward),
            RaftError::APIError(_) => ProposeError::LeadershipLost,
            RaftError::Fatal(fatal) => ProposeError::Stopped { why: self.why_stopped(&fatal) },
        }
    }

    pub(crate) fn why_stopped(&self, fatal: &Fatal<TypeConfig<R>>) -> String {
        why_stopped::<R>(&self.running().writer, Some(fatal)).to_string()
    }
}

async fn install<R: AsyncRuntime>(
    running: &RunningRaft<R>,
    ballot: Ballot,
    snapshot: StoredSnapshot,
) -> Result<RaftReply, Fatal<TypeConfig<R>>> {
    Ok(match snapshot.into_raft() {
        Ok(snapshot) => {
            let reply = running.raft.install_full_snapshot(ballot.into(), snapshot).await?;
            RaftReply::Snapshot { ballot: reply.vote.into() }
        }
        // Stop at an unreadable snapshot, as at an unknown entry, instead of continuing with an outdated record.
        Err(why) => {
            let why = running.writer.refuse(StoreError::UnknownSnapshot { why });
            running.raft.shutdown().await.ok();
            RaftReply::Refused { why: chain(&why) }
        }
    })
}

fn vote_reply<R: AsyncRuntime>(response: VoteResponse<TypeConfig<R>>) -> RaftReply {
    RaftReply::Vote {
        ballot: response.vote.into(),
        granted: response.vote_granted,
        last: response.last_log_id.map(Into::into),
    }
}

fn not_leader<R: AsyncRuntime>(forward: &ForwardToLeader<TypeConfig<R>>) -> ProposeError {
    match forward.reason {
        // This node considers itself leader, but no quorum has confirmed that within an election timeout.
        ForwardReason::LeaseExpired => ProposeError::NoQuorum,
        ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
            ProposeError::NotLeader { leader: forward.leader_id }
        }
    }
}
