//! On a keeper: finds the changes that workers need. The work follows the number of changes, not the size of the record.
//!
//! The common part changes for all workers at once, in a *broadcast*. Between two broadcasts, its changes collect as *pending*. A worker
//! whose own part changes gets the pending changes early, so that its excerpt is always of one revision.

use super::parts;
use super::wire::{CommonChange, ControllerSeen, Mark, OwnChange, Subscription};
use crate::ids::{ClusterId, NodeId};
use crate::network::directory::DirectoryCluster;
use crate::record::{ClusterRecord, Record};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// With more removed clusters and nodes than this, the feed forgets its history. Workers that were away then get the whole excerpt.
const REMOVED_MAX: usize = 10_000;

pub struct Feed {
    record: Arc<Record>,
    settings: Record,
    listed: usize,
    /// The two maps below have all writes after this revision.
    history_from: u64,
    /// The revision at which the feed saw the last write or the removal.
    clusters_written: BTreeMap<ClusterId, u64>,
    nodes_written: BTreeMap<NodeId, u64>,
    pending: CommonChange,
    has_new_leader: bool,
}

/// The own part that one worker has received.
pub struct Subscriber {
    node: NodeId,
    sent: Record,
    next_event: u64,
}

fn entry(record: &Record, id: ClusterId) -> Option<DirectoryCluster> {
    record.directory_entry(record.clusters.get(&id)?)
}

fn hosts(cluster: &ClusterRecord) -> impl Iterator<Item = NodeId> {
    cluster.members.values().chain(cluster.departed.values().map(|departed| &departed.member)).map(|member| member.node)
}

impl Feed {
    pub fn new(record: Arc<Record>) -> Self {
        Self {
            settings: parts::settings(&record),
            listed: record.clusters.values().filter_map(|cluster| record.directory_entry(cluster)).count(),
            history_from: record.revision,
            clusters_written: BTreeMap::new(),
            nodes_written: BTreeMap::new(),
            pending: CommonChange::default(),
            has_new_leader: false,
            record,
        }
    }

    pub fn record(&self) -> &Arc<Record> {
        &self.record
    }

    /// Moves on to a later state of the same record. Returns the nodes whose own part may have changed.
    pub fn advance(&mut self, new: &Arc<Record>) -> BTreeSet<NodeId> {
        let old = std::mem::replace(&mut self.record, new.clone());
        let settings = parts::settings(new);
        if settings != self.settings {
            self.pending.settings = Some(Box::new(settings.clone()));
            self.settings = settings;
        }
        let mut written: BTreeSet<ClusterId> = new.clusters.changed_since(&old.clusters).collect();
        for id in new.nodes.changed_since(&old.nodes).chain(new.trust.node_keys.changed_since(&old.trust.node_keys)) {
            self.nodes_written.insert(id, new.revision);
            self.pending
                .nodes
                .insert(id, new.nodes.get(&id).map(|node| (node.clone(), new.trust.node_keys.get(&id).cloned())));
            // A cluster's entry depends on the places of its nodes.
            written.extend(new.clusters_on(id).map(|(cluster, _)| cluster.id));
        }
        for &id in &written {
            self.clusters_written.insert(id, new.revision);
            let (before, after) = (entry(&old, id), entry(new, id));
            if before != after {
                let leader = |entry: &Option<DirectoryCluster>| entry.as_ref().and_then(|entry| entry.leader);
                self.has_new_leader |= leader(&after).is_some() && leader(&after) != leader(&before);
                self.listed = self.listed + usize::from(after.is_some()) - usize::from(before.is_some());
                self.pending.listed.insert(id, after);
            }
        }
        if self.clusters_written.len() + self.nodes_written.len() > new.clusters.len() + new.nodes.len() + REMOVED_MAX {
            (self.history_from, self.clusters_written, self.nodes_written) =
                (new.revision, BTreeMap::new(), BTreeMap::new());
        }
        if !parts::have_same_attachments(&old, new) {
            return new.nodes.keys().copied().collect();
        }
        let noted = new.events.iter().rev().take_while(|event| event.sequence >= old.next_event);
        written.extend(noted.filter_map(|event| event.cluster));
        let paired = new.paired_clusters().filter(|cluster| parts::partners(cluster).any(|id| written.contains(&id)));
        let changed = written.iter().flat_map(|id| [old.clusters.get(id), new.clusters.get(id)]).flatten();
        changed.chain(paired).flat_map(hosts).collect()
    }

    /// The changes of the common part since the last broadcast.
    pub fn pending(&self) -> Option<&CommonChange> {
        Some(&self.pending).filter(|pending| **pending != CommonChange::default())
    }

    /// Whether gateways wait for a pending change.
    pub fn has_new_leader(&self) -> bool {
        self.has_new_leader
    }

    /// Call this when every subscriber has been sent the pending changes.
    pub fn note_broadcast(&mut self) {
        (self.pending, self.has_new_leader) = (CommonChange::default(), false);
    }

    pub fn whole_common(&self) -> CommonChange {
        CommonChange { is_whole: true, ..self.common_of(self.record.nodes.keys(), self.record.clusters.keys()) }
    }

    /// The changes of the common part after `revision`. `None` if the feed does not remember that far back.
    pub fn common_since(&self, revision: u64) -> Option<CommonChange> {
        let nodes = self.nodes_written.iter().filter(|(_, at)| **at > revision).map(|(id, _)| id);
        let clusters = self.clusters_written.iter().filter(|(_, at)| **at > revision).map(|(id, _)| id);
        (revision >= self.history_from).then(|| self.common_of(nodes, clusters))
    }

    /// The number of nodes and clusters in [`Self::common_since`].
    pub fn count_since(&self, revision: u64) -> Option<usize> {
        (revision >= self.history_from).then(|| self.writes().filter(|at| *at > revision).count())
    }

    /// The oldest remembered revision after which at most `count` nodes and clusters were written.
    pub fn revision_before(&self, count: usize) -> u64 {
        let mut writes = Vec::from_iter(self.writes());
        writes.sort_unstable();
        writes.iter().rev().nth(count).copied().unwrap_or(self.history_from)
    }

    fn writes(&self) -> impl Iterator<Item = u64> {
        self.nodes_written.values().chain(self.clusters_written.values()).copied()
    }

    fn common_of<'a>(
        &self,
        nodes: impl Iterator<Item = &'a NodeId>,
        clusters: impl Iterator<Item = &'a ClusterId>,
    ) -> CommonChange {
        let record = &self.record;
        let node =
            |id: &NodeId| record.nodes.get(id).map(|node| (node.clone(), record.trust.node_keys.get(id).cloned()));
        CommonChange {
            is_whole: false,
            settings: Some(Box::new(self.settings.clone())),
            nodes: nodes.map(|id| (*id, node(id))).collect(),
            listed: clusters.map(|id| (*id, entry(record, *id))).collect(),
        }
    }

    /// Begins a worker's stream. Returns the first change of its own part.
    pub fn subscribe(&self, node: NodeId, asked: &Subscription) -> (Subscriber, OwnChange) {
        let held = asked.held.as_ref().filter(|_| asked.revision >= self.history_from);
        // A mark can be ahead of the worker's events only if none of the newer ones concerns it.
        let sent = parts::own(&self.record, node, held.map_or(0, |_| asked.next_event));
        let change = own_change(&sent, |id| {
            held.is_some_and(|held| held.contains(id))
                && self.clusters_written.get(id).is_none_or(|at| *at <= asked.revision)
        });
        (Subscriber { node, sent, next_event: self.record.next_event }, change)
    }

    /// The change of a worker's own part since the last call, if there is one.
    pub fn own_news(&self, to: &mut Subscriber) -> Option<OwnChange> {
        let before = std::mem::replace(&mut to.sent, parts::own(&self.record, to.node, to.next_event));
        to.next_event = self.record.next_event;
        let changed: BTreeSet<ClusterId> = to.sent.clusters.changed_since(&before.clusters).collect();
        let is_same =
            changed.is_empty() && to.sent.events.is_empty() && parts::have_same_attachments(&before, &to.sent);
        (!is_same).then(|| own_change(&to.sent, |id| !changed.contains(id)))
    }

    pub fn mark(&self, controller: ControllerSeen) -> Mark {
        let record = &self.record;
        Mark {
            revision: record.revision,
            next_event: record.next_event,
            nodes: record.nodes.len(),
            listed: self.listed,
            controller,
        }
    }
}

fn own_change(own: &Record, worker_has: impl Fn(&ClusterId) -> bool) -> OwnChange {
    let mut part = Box::new(Record { events: own.events.clone(), ..Record::default() });
    parts::copy_attachments(&mut part, own);
    for cluster in own.clusters.keys().filter(|id| !worker_has(id)).filter_map(|id| own.clusters.get_shared(id)) {
        part.clusters.insert_shared(cluster.id, cluster.clone());
    }
    OwnChange { held: own.clusters.keys().copied().collect(), part }
}
