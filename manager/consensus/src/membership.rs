//! Manages the Raft group's learners, voters and addresses, and transfers its leadership.

use crate::node::{Consensus, ProposeError};
use crate::type_config::{RaftAddress, TypeConfig};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::TransferLeaderRequest;
use openraft::{AsyncRuntime, ChangeMembers, Instant, LogIdOptionExt, RaftMetrics};
use pgstead_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A learner may vote once it is this close to the end of the log: at our rates, seconds of entries.
const LAG_MAX: u64 = 100;

/// The Raft group's nodes, according to the latest membership entry in the Raft log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    /// While a change is under way, the old and the new ones.
    pub voters: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    pub addresses: BTreeMap<NodeId, RaftAddress>,
    /// Several sets of voters are in force, because a change has not ended; `change_voters` again ends it.
    pub changing: bool,
    /// A majority of each of these sets of voters must agree.
    pub voter_sets: Vec<BTreeSet<NodeId>>,
}

impl Membership {
    /// Whether anything can be recorded without these nodes.
    pub fn has_quorum_without(&self, silent: &BTreeSet<NodeId>) -> bool {
        self.voter_sets.iter().all(|set| set.difference(silent).count() * 2 > set.len())
    }
}

/// Another node as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Peer {
    /// Entries of the log that it lacks; all of them while it has not answered yet.
    pub lag_entries: u64,
    /// The number of entries that it has stored.
    pub stored_entries: u64,
    /// Since it last answered this leader. It answers heartbeats also while its disk hangs.
    pub heard_ago: Option<Duration>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MembershipError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Nothing was changed.
    #[error("{why}")]
    Refused { why: String },
}

fn refused(why: impl Into<String>) -> MembershipError {
    MembershipError::Refused { why: why.into() }
}

impl<R: AsyncRuntime> Consensus<R> {
    /// A worker knows only the voters.
    pub fn membership(&self) -> Membership {
        if let Some(voters) = self.inner.published.relayed_voters() {
            return Membership { voter_sets: vec![voters.clone()], voters, ..Membership::default() };
        }
        let metrics = self.running().raft.metrics();
        let config = metrics.borrow_watched().membership_config.clone();
        let config = config.membership();
        Membership {
            voters: config.voter_ids().collect(),
            learners: config.non_write_voter_ids().collect(),
            addresses: config.nodes().map(|(node, address)| (*node, address.clone())).collect(),
            changing: config.get_joint_config().len() > 1,
            voter_sets: config.get_joint_config().clone(),
        }
    }

    /// The other nodes, voters and learners; empty on a node that does not lead.
    pub fn peers(&self) -> BTreeMap<NodeId, Peer> {
        let metrics = self.running().raft.metrics().borrow_watched().clone();
        let others = metrics.replication.iter().flat_map(|all| all.keys()).filter(|node| **node != self.inner.node);
        others.map(|node| (*node, peer(&metrics, *node))).collect()
    }

    /// Lets a node listen, or records where it is now. Learner or voter: that does not change by it.
    pub async fn add_learner(
        &self,
        node: NodeId,
        address: RaftAddress,
        limit: Duration,
    ) -> Result<(), MembershipError> {
        if self.membership().addresses.get(&node) == Some(&address) && self.leadership().am_leader {
            return Ok(());
        }
        // Replacing an address is safe because each message names its receiver: a wrong one is refused there.
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(node, address)])), limit).await
    }

    /// Makes exactly these nodes the voters. That takes one entry if every old majority overlaps every new one, and joint consensus
    /// otherwise. Each node must be in the Raft group, and lack few entries of the Raft log. A former voter stays as a learner.
    pub async fn change_voters(&self, voters: BTreeSet<NodeId>, limit: Duration) -> Result<(), MembershipError> {
        let now = self.membership();
        if let Some(unknown) = voters.iter().find(|node| !now.addresses.contains_key(node)) {
            return Err(refused(format!("node {unknown} is not known; add it as a learner first")));
        }
        if voters.is_empty() {
            return Err(refused("no voters would be left"));
        }
        if voters == now.voters && !now.changing && self.leadership().am_leader {
            return Ok(());
        }
        // A voter that is away, or lacks most of the log, would hold up every commit until it has it.
        let new: Vec<NodeId> = voters.difference(&now.voters).copied().collect();
        if !self.wait_for_peers(&new, new.len(), LAG_MAX, limit).await {
            return Err(refused("a learner has not caught up with the log in time; is it running and reachable?"));
        }
        // Nothing commits without a majority of the next voters, not even the way back.
        let others: Vec<NodeId> = voters.iter().copied().filter(|node| *node != self.inner.node).collect();
        let least = voters.len() / 2 + usize::from(!voters.contains(&self.inner.node));
        if !self.wait_for_peers(&others, least, LAG_MAX, limit).await {
            return Err(refused("too few of the next voters answer to form a majority"));
        }
        self.change(ChangeMembers::ReplaceAllVoters(voters), limit).await
    }

    /// Ends the part of a node that is no voter. It may come back only with the votes that it has given.
    pub async fn remove_learner(&self, node: NodeId, limit: Duration) -> Result<(), MembershipError> {
        let now = self.membership();
        if now.voters.contains(&node) {
            return Err(refused(format!("node {node} is a voter; remove it from the voters first")));
        }
        if !now.addresses.contains_key(&node) && self.leadership().am_leader {
            return Ok(());
        }
        self.change(ChangeMembers::RemoveNodes(BTreeSet::from([node])), limit).await
    }

    /// Asks a voter that is up to date and answers to lead. It has begun when this returns; watch the leadership for
    /// the end, which an election brings if `to` does not take over.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), MembershipError> {
        let leadership = self.leadership();
        if !leadership.am_leader {
            return Err(ProposeError::NotLeader { leader: leadership.leader }.into());
        }
        if to == self.inner.node {
            return Ok(());
        }
        if !self.membership().voters.contains(&to) {
            return Err(refused(format!("node {to} is not a voter")));
        }
        if self.record().is_witness(to) {
            return Err(refused(format!("node {to} is a witness, and never leads")));
        }
        // During a transfer the leader accepts no proposals, so first check that the target is able to take over.
        if !self.wait_for_peers(&[to], 1, 0, self.inner.timing.election_max).await {
            return Err(refused(format!("node {to} does not answer, or has not caught up with the log")));
        }
        let asked = self.running().raft.trigger().transfer_leader(to).await;
        asked.map_err(|fatal| ProposeError::Stopped { why: self.why_stopped(&fatal) }.into())
    }

    /// Starts a Raft election without waiting for the election timeout. Call it only if the leader's process is known to have ended.
    /// The voters then ignore the leader's lease, as in a transfer. Safety does not depend on that: a live leader would only be replaced.
    /// It does nothing if another node leads by now, or if this node is no voter.
    pub async fn succeed(&self, dead: NodeId) -> Result<(), MembershipError> {
        let leadership = self.leadership();
        let me = self.inner.node;
        if leadership.leader != Some(dead)
            || dead == me
            || !self.membership().voters.contains(&me)
            || !self.running().may_stand()
        {
            return Ok(());
        }
        let vote = self.running().raft.metrics().borrow_watched().vote;
        let request = TransferLeaderRequest::new(vote, me, None);
        match self.running().raft.handle_transfer_leader(request).await {
            Ok(_) => Ok(()),
            Err(fatal) => Err(ProposeError::Stopped { why: self.why_stopped(&fatal) }.into()),
        }
    }

    async fn change(&self, change: ChangeMembers<NodeId, RaftAddress>, limit: Duration) -> Result<(), MembershipError> {
        let attempts = async {
            match self.write_membership(change.clone()).await {
                Err(MembershipError::Propose(ProposeError::NoQuorum)) if self.is_heard_after_all(limit).await => {
                    self.write_membership(change).await
                }
                other => other,
            }
        };
        let unknown = ProposeError::OutcomeUnknown { waited: limit };
        R::timeout(limit, attempts).await.unwrap_or(Err(unknown.into()))
    }

    async fn write_membership(&self, change: ChangeMembers<NodeId, RaftAddress>) -> Result<(), MembershipError> {
        match self.running().raft.change_membership(change, true).await {
            Ok(written) => {
                // Raft answers before it publishes the membership, which the caller's next step reads.
                let mut metrics = self.running().raft.metrics();
                let entry = Some(written.log_id);
                let _ = metrics.wait_until(|metrics| *metrics.membership_config.log_id() >= entry).await;
                Ok(())
            }
            // A new leader must commit an entry of its own term first. `change` waits for that, and tries again.
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::UncommittedLeaderLog(_),
            ))) => Err(ProposeError::NoQuorum.into()),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(why))) => Err(refused(why.to_string())),
            Err(error) => Err(self.propose_error(error).into()),
        }
    }

    /// Waits up to `limit` until `least` of `nodes` answer and lag by at most `lag_max` entries.
    /// The wait also ends if this node loses the leadership, which the caller's next step reports.
    async fn wait_for_peers(&self, nodes: &[NodeId], least: usize, lag_max: u64, limit: Duration) -> bool {
        let recent = self.inner.timing.election_max;
        let mut metrics = self.running().raft.metrics();
        let ready = metrics.wait_until(|metrics| {
            let is_ready = |peer: &Peer| peer.lag_entries <= lag_max && peer.heard_ago.is_some_and(|ago| ago <= recent);
            !metrics.state.is_leader()
                || nodes.iter().map(|node| peer(metrics, *node)).filter(is_ready).count() >= least
        });
        matches!(R::timeout(limit, ready).await, Ok(Ok(_)))
    }
}

fn peer<R: AsyncRuntime>(metrics: &RaftMetrics<TypeConfig<R>>, node: NodeId) -> Peer {
    let matched = metrics.replication.as_ref().and_then(|all| all.get(&node)).copied().flatten();
    let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(&node)).copied().flatten();
    let end = metrics.last_log_index.map_or(0, |index| index + 1);
    let stored_entries = matched.next_index();
    Peer { lag_entries: end.saturating_sub(stored_entries), stored_entries, heard_ago: heard.map(|at| at.elapsed()) }
}
