//! A keeper's work for the witness: the leader keeps its log short, and a keeper without a leader fetches entries that only it has.
//!
//! An entry may be committed by one site and the witness. If that site is lost, the witness refuses every remaining voter, because their
//! logs are shorter. In plain Raft it would win the election itself. Here a keeper runs that election in the witness's name, with the
//! witness's log. The witness's whole term then consists of one message, which copies that log to the keeper. It writes and commits
//! nothing. The keeper wins the next term. Every step is one that Raft allows, so its proof of safety holds.

use crate::network::{AppendReply, RaftCall, RaftReply, RaftRpc};
use crate::node::Consensus;
use crate::sealed::{HandedOn, Seal, WitnessCall};
use crate::store::envelope::{Ballot, LogPosition, StoredEntry, StoredSnapshot};
use crate::type_config::{Entry, Payload, RaftMembership};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;
use pgstead_types::NodeId;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// A leader looks for a new snapshot once in this many heartbeats. A new leader has more urgent things to send.
const SNAPSHOT_EVERY: u64 = 100;
/// A learner waits this many times longer than a voter. It has to ask only if the missing entries make it a voter.
const LEARNER_PATIENCE: u32 = 4;

/// This node's Raft state at one moment.
struct Own {
    term: u64,
    last: Option<LogPosition>,
    committed: Option<LogPosition>,
    /// The membership that was in force at `committed`, if this node still knows it.
    membership: Option<RaftMembership>,
}

/// The opened end of the witness's log.
struct Opened {
    snapshot: Option<StoredSnapshot>,
    previous: Option<LogPosition>,
    entries: Vec<StoredEntry>,
    /// The newest membership in the snapshot and the entries.
    membership: Option<RaftMembership>,
}

impl<R: AsyncRuntime> Consensus<R> {
    /// Returns when the node has stopped. It sets no timer while the record has no witness.
    pub async fn serve_witness(self) {
        let (timing, mut records) = (self.inner.timing, self.watch_record());
        let (mut beats_as_leader, mut sent) = (0_u64, None);
        while self.inner.published.stopped.get().is_none() {
            let found = records.wait_until(|record| record.witness.is_some()).await;
            let Some(witness) = found.ok().and_then(|record| record.witness.as_ref().map(|witness| witness.id)) else {
                return;
            };
            if self.leadership().am_leader {
                beats_as_leader += 1;
                if beats_as_leader.is_multiple_of(SNAPSHOT_EVERY) {
                    sent = self.send_snapshot(witness, sent).await.or(sent);
                }
            } else {
                beats_as_leader = 0;
                let is_silent = |time: Duration| self.leader_heard_ago().is_none_or(|ago| ago >= time);
                if is_silent(timing.election_max)
                    && (is_silent(LEARNER_PATIENCE * timing.election_max)
                        || self.membership().voters.contains(&self.node()))
                {
                    self.take_over(witness).await;
                }
            }
            R::sleep(timing.heartbeat).await;
        }
    }

    /// A witness cannot make snapshots, so it gets each of the leader's. Returns the witness and the snapshot if it has one more now.
    async fn send_snapshot(
        &self,
        witness: NodeId,
        sent: Option<(NodeId, LogPosition)>,
    ) -> Option<(NodeId, LogPosition)> {
        let raft = self.running().raft.clone();
        let stored = StoredSnapshot::from(&raft.get_snapshot().await.ok()??);
        let newest = (witness, stored.last?);
        // The vote is read after the snapshot, which therefore has no entry of a later term.
        let ballot = Ballot::from(raft.metrics().borrow_watched().vote);
        let heard_ago = self.peers().get(&witness)?.heard_ago?;
        let leads = ballot.node == self.node() && ballot.granted_by_quorum;
        if sent == Some(newest) || !leads || heard_ago > self.inner.timing.election_max {
            return None;
        }
        let seal = Seal::of(&self.record(), witness)?;
        let snapshot = self.inner.flush.compute::<R, _>(move || seal.snapshot(&stored)).await.ok()?;
        let call = RaftCall::Witness(WitnessCall::Snapshot { ballot, snapshot });
        let reply = self.ask(witness, call, 10 * self.inner.timing.snapshot_limit()).await?;
        (reply == RaftReply::Snapshot { ballot }).then_some(newest)
    }

    /// Gets the entries that only the witness has, and starts an election with them. `None` if there are none, or a step has failed.
    async fn take_over(&self, witness: NodeId) -> Option<()> {
        let own = self.own_state().await?;
        let call = RaftCall::Witness(WitnessCall::HandOn { last: own.last, committed: own.committed });
        let RaftReply::HandedOn(handed) = self.ask(witness, call, self.inner.timing.snapshot_limit()).await? else {
            return None;
        };
        let (seal, committed) = (Seal::of(&self.record(), witness)?, own.committed);
        let term = handed.term.max(own.term).checked_add(1)?;
        let opened = self.inner.flush.compute::<R, _>(move || open(&seal, &handed, committed)).await.ok()?;
        let Opened { snapshot, previous, entries, membership } = opened;
        let last = entries.last().map(|entry| entry.at).or(previous);
        // A candidate counts votes by the newest membership of its own log, and the candidate is the witness.
        let membership = membership.or(own.membership).filter(|_| last > own.last)?;

        let ballot = Ballot { term, node: witness, granted_by_quorum: false };
        // The witness has just shown that it has no leader. The pre-vote keeps a leader of the others in office.
        self.poll(&membership, witness, RaftCall::PreVote { ballot, last, leadership_transfer: false }, None).await?;
        let of_witness = RaftCall::Witness(WitnessCall::Vote { ballot, last, leadership_transfer: false });
        let of_others = RaftCall::Vote { ballot, last, leadership_transfer: false };
        self.poll(&membership, witness, of_others, Some(of_witness)).await?;

        let (ballot, me) = (Ballot { granted_by_quorum: true, ..ballot }, self.node());
        let limit = self.inner.timing.snapshot_limit();
        if let Some(snapshot) = snapshot {
            self.ask(me, RaftCall::Snapshot { ballot, snapshot }, limit).await?;
        }
        let reply = self
            .ask(me, RaftCall::Append { ballot, previous, entries, committed: None, leader_has_flushed: false }, limit)
            .await?;
        if reply != RaftReply::Append(AppendReply::Success) || !membership.voter_ids().any(|voter| voter == me) {
            return None;
        }
        self.ask(me, RaftCall::TransferLeader { from_leader: ballot, to: me, last: None }, limit).await.map(drop)
    }

    async fn own_state(&self) -> Option<Own> {
        let raft = self.running().raft.clone();
        let own = raft.with_raft_state(|state| {
            let committed = state.local_committed().copied();
            let known = [state.membership_state.effective(), state.membership_state.committed()];
            let in_force = known.into_iter().find(|known| *known.log_id() <= committed);
            Own {
                term: Ballot::from(*state.vote_ref()).term,
                last: state.log_ids.last().copied().map(LogPosition::from),
                committed: committed.map(LogPosition::from),
                membership: in_force.map(|known| known.membership().clone()),
            }
        });
        own.await.ok()
    }

    /// Asks the voters, and returns `Some` as soon as the witness and a majority have agreed. Without `of_witness`, it has agreed already.
    async fn poll(
        &self,
        membership: &RaftMembership,
        witness: NodeId,
        of_others: RaftCall,
        of_witness: Option<RaftCall>,
    ) -> Option<()> {
        let mut granted = BTreeSet::from_iter(of_witness.is_none().then_some(witness));
        let mut calls = Vec::from_iter(of_witness.map(|call| (witness, call)));
        calls.extend(membership.voter_ids().filter(|voter| *voter != witness).map(|voter| (voter, of_others.clone())));
        let (addresses, limit) = (self.running().addresses.clone(), self.inner.timing.election_min);
        let mut answers = FuturesUnordered::new();
        for (voter, call) in calls {
            if let (None, Some(address)) = (addresses.get(voter), membership.get_node(&voter)) {
                addresses.note(voter, address);
            }
            answers.push(async move { (voter, self.ask(voter, call, limit).await) });
        }
        while let Some((voter, reply)) = answers.next().await {
            if matches!(reply, Some(RaftReply::Vote { granted: true, .. })) {
                granted.insert(voter);
            }
            let has_majority = |set: &BTreeSet<NodeId>| 2 * set.intersection(&granted).count() > set.len();
            if granted.contains(&witness) && membership.get_joint_config().iter().all(has_majority) {
                return Some(());
            }
        }
        None
    }

    /// Sends one Raft message, also to this node itself. `None` if no answer comes in time.
    async fn ask(&self, to: NodeId, call: RaftCall, limit: Duration) -> Option<RaftReply> {
        let rpc = RaftRpc { deployment: self.inner.deployment, recovery: self.recovery(), from: self.node(), to, call };
        if to == self.node() {
            return Some(self.handle(rpc).await);
        }
        let address = self.running().addresses.get(to)?;
        R::timeout(limit, self.inner.transport.call(to, &address, rpc, limit)).await.ok()?.ok()
    }
}

fn open(seal: &Seal, handed: &HandedOn, committed: Option<LogPosition>) -> io::Result<Opened> {
    let snapshot = handed.snapshot.as_ref().map(|sealed| seal.open_snapshot(sealed)).transpose()?;
    let previous = snapshot.as_ref().map_or(committed, |snapshot| snapshot.last);
    let entries = seal.open_entries(previous, &handed.entries)?;
    let mut membership = None;
    if let Some(snapshot) = snapshot.clone() {
        membership = Some(snapshot.into_raft().map_err(io::Error::other)?.meta.last_membership.membership().clone());
    }
    for entry in &entries {
        if let Payload::Membership(newer) = Entry::from(entry.clone()).payload {
            membership = Some(newer);
        }
    }
    Ok(Opened { snapshot, previous, entries, membership })
}
