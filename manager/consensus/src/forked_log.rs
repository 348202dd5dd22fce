//! Notices that the group has gone on without entries that this node has applied. Raft rules that out, unless a voter's disk was set back
//! to a snapshot. openraft does not compare committed entries, so this node would keep another record than the others for ever.

use crate::network::RaftCall;
use crate::node::Consensus;
use crate::running_raft::RunningRaft;
use crate::store::envelope::{Ballot, LogPosition};
use crate::worker::replace_store;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::WatchReceiver;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::{fs, io};

const WHY: &str = "the other voters have gone on without changes that this node has applied, so one of them was restored from a snapshot. \
     This node discards its copy of the record, and gets theirs at its next start";

impl<R: AsyncRuntime> Consensus<R> {
    /// Stops this node, and returns why, if `call` contradicts an entry that it has applied.
    pub(crate) async fn stop_if_forked(&self, running: &RunningRaft<R>, call: &RaftCall) -> Option<String> {
        let RaftCall::Append { ballot, previous, entries, .. } = call else { return None };
        let applied = running.applied()?;
        let mut sent = previous.iter().copied().chain(entries.iter().map(|entry| entry.at));
        let replaces_applied = sent.any(|at| at.index <= applied.index && at.term > applied.term);
        let is_proof = |own: Ballot| {
            // A deposed leader may still send entries that were never committed.
            (replaces_applied && ballot.term >= own.term)
                // A restored voter may vote twice in one term. A node that leads, or hears its leader, never gives way. So two leaders
                // cannot make each other's groups discard their logs.
                || (ballot.term == applied.term && own.term == ballot.term && own.node != ballot.node && !self.has_leader())
        };
        let reported = running.raft.metrics().borrow_watched().vote.into();
        // The reported vote may be a moment old.
        if is_proof(reported)
            && running.raft.with_raft_state(|state| (*state.vote_ref()).into()).await.is_ok_and(is_proof)
        {
            self.inner.is_forked.store(true, Ordering::SeqCst);
            self.inner.published.on_stopped(WHY.into());
        }
        self.inner.is_forked.load(Ordering::SeqCst).then(|| WHY.to_string())
    }

    fn has_leader(&self) -> bool {
        self.leadership().am_leader || self.leader_heard_ago().is_some_and(|ago| ago < self.inner.timing.election_max)
    }

    /// After [`Self::stop`], replaces a forked store by one that has only the vote. The old file stays beside it, as `NAME.forked`.
    pub fn discard_log_if_forked(&self, file: &Path) -> io::Result<()> {
        if !self.inner.is_forked.load(Ordering::SeqCst) {
            return Ok(());
        }
        fs::copy(file, file.with_extension("forked"))?;
        let whole_log = LogPosition { term: u64::MAX, index: u64::MAX };
        replace_store(file, self.inner.node, self.inner.deployment, whole_log).map(drop)
    }
}
