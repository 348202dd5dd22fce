//! Finds clusters by node, name or member without reading all of them.
//!
//! The index is not stored, and no transition maintains it. Each lookup first catches up with the clusters that have changed since the
//! last one, so the index cannot disagree with the record.

use super::node_loads::{self, NodeLoad};
use super::state::cluster::{ClusterRecord, Lifecycle};
use crate::ids::{ClusterId, MemberId, NodeId};
use crate::shared_map::SharedMap;
use crate::survival::Survive;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

type Clusters = SharedMap<ClusterId, ClusterRecord>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// The cluster has `[autoscale]`, or volumes that grow automatically.
    Scales,
    /// The node has a volume of the cluster.
    Node(NodeId),
    Chore(super::chores::Chore),
    /// A current or departed member.
    Member(MemberId),
    /// The cluster has fewer readers and warm standbys than it should.
    LacksExtras,
    Name(String),
    Port(u16),
    Survives(Survive),
    /// The cluster replaces, was replaced by, follows or feeds another one.
    Paired,
    /// The cluster is active, and changes its leader or is held by an upgrade.
    Unsettled,
}

fn keys_of(cluster: &ClusterRecord) -> BTreeSet<Key> {
    let members = cluster.members.values().chain(cluster.departed.values().map(|departed| &departed.member));
    let mut keys: BTreeSet<Key> = members.flat_map(|member| [Key::Node(member.node), Key::Member(member.id)]).collect();
    keys.extend(super::chores::Chore::all_of(cluster).map(Key::Chore));
    keys.extend([Key::Name(cluster.spec.name.clone()), Key::Survives(cluster.spec.survive)]);
    keys.extend(cluster.ports.all().map(Key::Port));
    keys.extend(
        (cluster.is_confirmed() && cluster.deleted().is_none() && cluster.lacks_extras()).then_some(Key::LacksExtras),
    );
    let is_in_rollback = cluster.takes_place.is_some() || cluster.aside.is_some();
    let is_in_recovery = cluster.running_recovery().is_some() || cluster.recovers().is_some();
    if is_in_rollback || is_in_recovery || cluster.following.is_some() || !cluster.guests.is_empty() {
        keys.insert(Key::Paired);
    }
    if !cluster.spec.autoscale.is_off() || cluster.spec.volume_limit.is_some() {
        keys.insert(Key::Scales);
    }
    let is_settled = cluster.has_stable_roles() && cluster.switchover.is_none() && !cluster.is_held_by_upgrade();
    keys.extend((cluster.lifecycle == Lifecycle::Active && !is_settled).then_some(Key::Unsettled));
    keys
}

#[derive(Clone, Default)]
struct Entries {
    indexed: Clusters,
    loads: SharedMap<NodeId, NodeLoad>,
    ids: SharedMap<Key, SharedMap<ClusterId, ()>>,
}

impl Entries {
    fn catch_up(&mut self, clusters: &Clusters) {
        for id in clusters.changed_since(&self.indexed) {
            node_loads::update(&mut self.loads, self.indexed.get(&id), clusters.get(&id));
            let [before, after] = [&self.indexed, clusters].map(|all| all.get(&id).map(keys_of).unwrap_or_default());
            for key in before.symmetric_difference(&after) {
                let mut ids = self.ids.remove(key).unwrap_or_default();
                if ids.remove(&id).is_none() {
                    ids.insert(id, ());
                }
                if !ids.is_empty() {
                    self.ids.insert(key.clone(), ids);
                }
            }
        }
        self.indexed = clusters.clone();
    }
}

/// A cache: it takes no part in comparing, printing or storing a record.
#[derive(Default)]
pub struct ClusterIndex(Mutex<Entries>);

impl ClusterIndex {
    /// The clusters that have `key`.
    pub(super) fn find(&self, clusters: &Clusters, key: &Key) -> SharedMap<ClusterId, ()> {
        let mut entries = self.lock();
        entries.catch_up(clusters);
        entries.ids.get(key).cloned().unwrap_or_default()
    }

    pub(super) fn loads(&self, clusters: &Clusters) -> SharedMap<NodeId, NodeLoad> {
        let mut entries = self.lock();
        entries.catch_up(clusters);
        entries.loads.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clone for ClusterIndex {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.lock().clone()))
    }
}

impl PartialEq for ClusterIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::fmt::Debug for ClusterIndex {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("..")
    }
}
