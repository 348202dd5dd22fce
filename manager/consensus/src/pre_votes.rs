//! Settles pre-votes that cross on a long line. Two voters that grant each other's pre-vote both become candidates, and neither wins.
//! With a round trip as long as the spread of the election timeouts, that would happen in most rounds.
//!
//! A refused pre-vote only delays an election, so no safety rests on this.

use crate::store::envelope::LogPosition;
use pgstead_types::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

type Asked = BTreeMap<NodeId, Option<LogPosition>>;

/// This node's unanswered pre-votes: the peer, and the end of the log that was named. All clones are the same.
#[derive(Clone, Default)]
pub(crate) struct PreVotes(Arc<Mutex<Asked>>);

/// The pre-vote counts as unanswered until this is dropped.
pub(crate) struct Unanswered {
    all: PreVotes,
    peer: NodeId,
}

impl PreVotes {
    fn asked(&self) -> MutexGuard<'_, Asked> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn begin(&self, peer: NodeId, last: Option<LogPosition>) -> Unanswered {
        self.asked().insert(peer, last);
        Unanswered { all: self.clone(), peer }
    }

    /// Whether the pre-vote of `peer` has crossed this node's own, and loses. The longer log wins, and then the greater id.
    pub fn outranks(&self, me: NodeId, peer: NodeId, peer_last: Option<LogPosition>) -> bool {
        self.asked().get(&peer).is_some_and(|own_last| (*own_last, me) > (peer_last, peer))
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        self.all.asked().remove(&self.peer);
    }
}
