//! What a gateway knows of one cluster's members. Sessions read it, and the tasks for samples and trials keep it current.

use super::breaker::Breaker;
use super::choice::{distance, is_as_near, is_line_down, reads};
use super::demand::Demand;
use super::freshness::Freshness;
use super::need::Need;
use crate::connections::member::Member;
use crate::routing_table::{Cluster, RouteTable, Target};
use pgstead_types::routes::Endpoint;
use pgstead_types::spec::gateway::Reads;
use pgstead_types::{ClusterId, Epoch, MemberId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, watch};

pub type Routes = watch::Receiver<Arc<RouteTable>>;

pub struct Ledger {
    pub cluster: ClusterId,
    state: Mutex<State>,
    /// Wakes the transactions that wait for a standby.
    pub learned: Notify,
    /// Wakes the samplers.
    pub wanted: Notify,
}

#[derive(Default)]
pub struct State {
    pub freshness: Freshness,
    pub demand: Demand,
    pub turn: usize,
    pub breakers_opened: u64,
    members: BTreeMap<MemberId, MemberState>,
}

#[derive(Default)]
pub struct MemberState {
    pub breaker: Breaker,
    /// Each session on the member holds a clone.
    pub shares: Arc<()>,
    /// Each session that is about to move to an emptier standby holds a clone.
    pub departures: Arc<()>,
    pub sampler: Sampler,
    /// Whether a task tries the member for its breaker.
    pub has_trials: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Sampler {
    #[default]
    Off,
    Running,
    /// The last sample failed.
    Failing,
}

impl Ledger {
    pub fn new(cluster: ClusterId) -> Self {
        Self { cluster, state: Mutex::default(), learned: Notify::new(), wanted: Notify::new() }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// The cluster in the newest routes.
    pub fn routed(&self, routes: &Routes) -> Option<Arc<Cluster>> {
        routes.borrow().clusters.get(&self.cluster).cloned()
    }
}

impl State {
    pub fn member(&mut self, member: MemberId) -> &mut MemberState {
        self.members.entry(member).or_default()
    }

    pub fn sessions(&self, member: MemberId) -> usize {
        self.members.get(&member).map_or(0, |state| Arc::strong_count(&state.shares) - 1)
    }

    /// A standby that is no farther away than `member`, and has at least two sessions fewer.
    pub fn emptier_than(&self, cluster: &Cluster, member: MemberId) -> Option<MemberId> {
        let departing = self.members.get(&member).map_or(0, |state| Arc::strong_count(&state.departures) - 1);
        let own = distance(cluster, member);
        let is_near =
            |other: MemberId| reads(cluster) == Reads::Spread || is_as_near(distance(cluster, other).max(own), own);
        let others = cluster.staying_standbys().map(|standby| standby.member);
        let emptiest = others
            .filter(|other| is_near(*other) && self.is_usable(cluster, *other))
            .min_by_key(|other| self.sessions(*other));
        emptiest.filter(|other| self.sessions(*other) + departing + 2 <= self.sessions(member))
    }

    pub fn is_open(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|state| state.breaker.is_open())
    }

    /// Whether neither its breaker nor its line keeps sessions from this standby.
    pub fn is_usable(&self, cluster: &Cluster, member: MemberId) -> bool {
        !self.is_open(member) && !is_line_down(cluster, member)
    }

    /// Whether `member` has an open breaker, and another standby takes sessions.
    pub fn has_substitute(&self, cluster: &Cluster, member: MemberId) -> bool {
        self.is_open(member) && cluster.staying_standbys().any(|other| self.is_usable(cluster, other.member))
    }

    /// Whether none of `standbys` meets `need`, but one of them may do so in a moment.
    pub fn is_worth_waiting(&self, cluster: &Cluster, standbys: &[MemberId], need: Need) -> bool {
        let answers = |member| self.members.get(&member).is_none_or(|state| state.sampler != Sampler::Failing);
        let has_leader = cluster.route.leader.as_ref().is_some_and(|leader| answers(leader.member));
        let may_catch_up =
            |member: &MemberId| answers(*member) && (need.since.is_none() || !self.freshness.is_far_behind(*member));
        !standbys.iter().any(|member| self.freshness.meets(*member, need))
            && (has_leader || need.since.is_none())
            && standbys.iter().any(may_catch_up)
    }

    /// Forgets the members that the routes do not list, unless a session or a task still uses them.
    pub fn retain_members(&mut self, cluster: &Cluster) {
        self.members.retain(|member, state| {
            let is_used = Arc::strong_count(&state.shares) > 1 || state.sampler != Sampler::Off || state.has_trials;
            is_used || cluster.route.replicas.iter().any(|standby| standby.member == *member)
        });
    }
}

/// `None` if the cluster has no usable certificates.
pub fn target_of(cluster: &Cluster, endpoint: &Endpoint, leads: Option<Epoch>) -> Option<Target> {
    let tls = cluster.tls.as_ref()?.client.clone();
    Some(Target { member: Member { endpoint: endpoint.clone(), tls }, leads })
}

/// No code under these locks leaves its data half changed, so a poisoned lock is safe to use.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
