//! The record and the leadership that the daemon sees. They come from Raft on a keeper, and from a keeper's stream on a worker.
//! When a node changes between the two, the revision never goes back.

use crate::leadership::{Leadership, Watched};
use openraft::async_runtime::watch::{Watch, WatchSender};
use openraft::{AsyncRuntime, Instant};
use pgstead_types::NodeId;
use pgstead_types::record::Record;
use pgstead_types::record::excerpt::{BEAT_EVERY, ControllerSeen};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

type Sender<R, T> = <<R as AsyncRuntime>::Watch as Watch>::Sender<T>;

pub(crate) struct Published<R: AsyncRuntime> {
    node: NodeId,
    pub record: Watched<R, Arc<Record>>,
    pub leadership: Watched<R, Leadership>,
    pub stopped: Watched<R, Option<Arc<str>>>,
    /// `None` once the node has stopped, which ends all watches.
    state: Mutex<Option<State<R>>>,
}

struct State<R: AsyncRuntime> {
    record: Sender<R, Arc<Record>>,
    leadership: Sender<R, Leadership>,
    stopped: Sender<R, Option<Arc<str>>>,
    of_raft: Leadership,
    /// Set exactly while the record is an excerpt.
    relayed: Option<ControllerSeen>,
    /// When a keeper last said that it hears the controller.
    relayed_at: Option<R::Instant>,
}

impl<R: AsyncRuntime> State<R> {
    /// A node with an excerpt never counts as the controller, because the controller must see every cluster.
    fn send_leadership(&self, me: NodeId) {
        let relayed = |seen: &ControllerSeen| Leadership {
            leader: seen.node.filter(|node| *node != me),
            term: seen.term,
            am_leader: false,
        };
        self.leadership.send_if_different(self.relayed.as_ref().map_or(self.of_raft, relayed));
    }
}

impl<R: AsyncRuntime> Published<R> {
    pub fn new(node: NodeId) -> Self {
        let (record, record_watch) = R::Watch::channel(Arc::new(Record::default()));
        let (leadership, leadership_watch) = R::Watch::channel(Leadership::default());
        let (stopped, stopped_watch) = R::Watch::channel(None);
        let state =
            State { record, leadership, stopped, of_raft: Leadership::default(), relayed: None, relayed_at: None };
        Self {
            node,
            record: Watched::new(record_watch),
            leadership: Watched::new(leadership_watch),
            stopped: Watched::new(stopped_watch),
            state: Mutex::new(Some(state)),
        }
    }

    fn with<T>(&self, work: impl FnOnce(&mut State<R>) -> T) -> Option<T> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).as_mut().map(work)
    }

    /// A worker that becomes a keeper replays old entries. Its excerpt stays in force until Raft has caught up with it.
    pub fn on_applied(&self, record: &Arc<Record>) {
        self.with(|state| {
            if state.relayed.is_none() || (record.is_keeper(self.node) && record.revision >= self.record.get().revision)
            {
                state.record.send(record.clone()).ok();
                if state.relayed.take().is_some() {
                    state.send_leadership(self.node);
                }
            }
        });
    }

    pub fn on_raft_leadership(&self, now: Leadership) {
        self.with(|state| {
            // A term in the witness's name only hands its log on. Nobody decides anything in it.
            let may_lead =
                |leader: &NodeId| state.of_raft.leader == Some(*leader) || !self.record.get().is_witness(*leader);
            let leader = now.leader.filter(may_lead);
            state.of_raft = Leadership { leader, ..now };
            state.send_leadership(self.node);
        });
    }

    /// Returns whether the excerpt is now in force. `seen` is `None` for the excerpt from the node's own disk.
    pub fn on_excerpt(&self, excerpt: Arc<Record>, seen: Option<ControllerSeen>) -> bool {
        let shown = self.with(|state| {
            let held = self.record.get();
            let is_behind_at_start = seen.is_none() && held.revision < excerpt.revision;
            let may_replace = held.is_excerpt() || !excerpt.is_keeper(self.node) || is_behind_at_start;
            if !may_replace || excerpt.revision < held.revision {
                return false;
            }
            let relayed = state.relayed.get_or_insert_with(|| ControllerSeen {
                voters: excerpt.keeper_nodes().map(|node| node.id).collect(),
                ..ControllerSeen::default()
            });
            // A keeper that is cut off may name a former controller, or a term that no election has ended.
            if let Some(seen) = seen.filter(|seen| seen.is_heard && seen.term >= relayed.term) {
                *relayed = seen;
                state.relayed_at = Some(<R::Instant as Instant>::now());
            }
            state.send_leadership(self.node);
            if !Arc::ptr_eq(&held, &excerpt) {
                state.record.send(excerpt).ok();
            }
            true
        });
        shown == Some(true)
    }

    /// The voters, while the record is an excerpt.
    pub fn relayed_voters(&self) -> Option<BTreeSet<NodeId>> {
        self.with(|state| state.relayed.as_ref().map(|seen| seen.voters.clone()))?
    }

    /// For how long a keeper's word of the controller is overdue, while the record is an excerpt.
    pub fn relay_overdue(&self) -> Option<Duration> {
        let at = self.with(|state| state.relayed_at.filter(|_| state.relayed.is_some()))??;
        Some(at.elapsed().saturating_sub(BEAT_EVERY))
    }

    pub fn on_stopped(&self, why: Arc<str>) {
        let Some(state) = self.state.lock().unwrap_or_else(PoisonError::into_inner).take() else { return };
        state.leadership.send_if_different(Leadership {
            leader: None,
            term: self.leadership.get().term,
            am_leader: false,
        });
        state.stopped.send(Some(why)).ok();
    }
}
