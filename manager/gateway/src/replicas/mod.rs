//! Chooses the member for a session. It knows how fresh each standby is, which standbys fail to answer, and how many sessions each has.
//! Nothing runs here until a session needs to know the age of standbys, or a standby fails. `docs/connect/standby-reads.md` has the rules.

mod breaker;
mod choice;
mod demand;
mod freshness;
mod ledger;
mod need;
mod role_checks;
mod sample_query;
mod sampler;
mod trial;

pub use breaker::{Breaker, Outcome};
pub use choice::{reads, reads_from_leader};
pub use need::Need;
pub use role_checks::RoleChecks;

use crate::routing_table::{Access, Cluster, RouteTable, Target};
use choice::{Candidate, rank_members};
use ledger::{Ledger, Routes, lock, target_of};
use pgstead_types::spec::gateway::Reads;
use pgstead_types::{ClusterId, MemberId, Tick};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a transaction waits for a standby to catch up. A healthy standby needs a few milliseconds.
const FRESH_WAIT: Duration = Duration::from_millis(100);

/// TCP, the request for TLS, TLS, the login, the count of free slots and the sample take one round trip each. One more is to spare.
const FIRST_SAMPLE_ROUND_TRIPS: u32 = 7;

/// A standby that has lagged for this long gets sessions only if no other standby serves, however near it is.
const STALE: Duration = Duration::from_secs(10);

pub struct Replicas {
    routes: Routes,
    clusters: Mutex<BTreeMap<ClusterId, Arc<Ledger>>>,
}

/// Counts one session on a member until it is dropped.
pub struct Counted {
    _share: Arc<()>,
}

/// Counts a session on `member` instead of its own standby until it is dropped. Else all sessions would move to a new standby at once.
pub struct Claim {
    pub member: MemberId,
    _shares: [Arc<()>; 2],
}

impl Replicas {
    pub fn new(routes: Routes) -> Self {
        Self { routes, clusters: Mutex::default() }
    }

    /// The members that may serve a session now, best first: standbys, the leader, and then members behind an open breaker or a broken line.
    /// It lists no standby that is leaving or too stale. A target with `leads` is the leader.
    pub fn rank(&self, cluster: &Cluster, access: Access, need: Need) -> Vec<Target> {
        let route = &cluster.route;
        let leader = route.leader.as_ref().and_then(|leader| target_of(cluster, leader, Some(route.epoch)));
        if access == Access::ReadWrite {
            return leader.into_iter().collect();
        }
        let ledger = self.ledger(route.cluster);
        let (reads, minds_age) = (choice::reads(cluster), choice::minds_age(cluster));
        let sampled = if need.since.is_none() && minds_age { Need::within(Some(STALE)) } else { need };
        sampler::ensure_running(&ledger, &self.routes, cluster, sampled, None);
        let mut state = ledger.state();
        state.turn = state.turn.wrapping_add(1);
        let standbys = cluster.staying_standbys().filter(|standby| state.freshness.meets(standby.member, need));
        let standbys = standbys.filter_map(|standby| target_of(cluster, standby, None));
        let mut leader = leader.filter(|_| state.freshness.leader_meets(route.sessions.timeline, need));
        let near_leader = leader.take_if(|_| reads == Reads::NearestAny && minds_age);
        let minds_distance = reads != Reads::Spread || need.max_lag.is_some();
        let candidates = standbys.chain(near_leader).map(|target| {
            let (member, leads) = (target.member.endpoint.member, target.leads.is_some());
            Candidate {
                is_stale: minds_age && !leads && state.freshness.has_lagged_for(member, STALE),
                distance: if minds_distance { choice::distance(cluster, member) } else { Duration::ZERO },
                leads,
                sessions: state.sessions(member),
                member: target,
            }
        });
        let mut ranked = rank_members(candidates.collect(), state.turn);
        ranked.extend(leader);
        ranked.sort_by_key(|target| {
            let member = target.member.endpoint.member;
            choice::is_line_down(cluster, member) || (target.leads.is_none() && state.is_open(member))
        });
        ranked
    }

    /// Like [`Self::rank`], but first waits up to 100 ms for a standby that meets `need`. It never waits for [`Need::ANY`].
    pub async fn choose(&self, cluster: &Cluster, access: Access, need: Need) -> Vec<Target> {
        if access == Access::ReadOnly && need != Need::ANY {
            let ledger = self.ledger(cluster.route.cluster);
            let standbys = cluster.staying_standbys().map(|standby| standby.member);
            let mut usable: Vec<_> = standbys.filter(|member| ledger.state().is_usable(cluster, *member)).collect();
            // A far standby that is fresh a moment earlier must not win.
            if let Some(best) = usable.iter().map(|member| choice::distance(cluster, *member)).min() {
                usable.retain(|member| choice::is_as_near(choice::distance(cluster, *member), best));
            }
            self.wait_for_one(cluster, &usable, need).await;
        }
        self.rank(cluster, access, need)
    }

    /// Whether a transaction may start on `target` now. The leader is fresh, unless a standby shows that it has been replaced.
    /// For [`Need::ANY`] the answer costs nothing. Otherwise it takes two locks, and keeps the samples coming.
    pub fn is_fresh(&self, cluster: &Cluster, target: &Target, need: Need) -> bool {
        if need == Need::ANY {
            return true;
        }
        let ledger = self.ledger(cluster.route.cluster);
        sampler::ensure_running(&ledger, &self.routes, cluster, need, None);
        let state = ledger.state();
        match target.leads {
            Some(_) => state.freshness.leader_meets(cluster.route.sessions.timeline, need),
            None => state.freshness.meets(target.member.endpoint.member, need),
        }
    }

    /// Waits up to 100 ms for `target` to meet `need`. After `false`, take the next member from [`Self::rank`], which does not wait again.
    pub async fn wait_fresh(&self, cluster: &Cluster, target: &Target, need: Need) -> bool {
        if target.leads.is_none() && need != Need::ANY {
            self.wait_for_one(cluster, &[target.member.endpoint.member], need).await;
        }
        self.is_fresh(cluster, target, need)
    }

    /// Runs one attempt to connect to `target`, and tells the breaker its outcome and its duration. `attempt` must not wait for a client.
    /// Returns `None` if a standby was too slow and another standby can be tried instead.
    pub async fn watch_connect<T>(
        &self,
        cluster: &Cluster,
        target: &Target,
        attempt: impl Future<Output = T>,
        judge: impl FnOnce(&T) -> Outcome,
    ) -> Option<T> {
        if target.leads.is_some() {
            return Some(attempt.await);
        }
        let (ledger, member) = (self.ledger(cluster.route.cluster), target.member.endpoint.member);
        // Attempts count as sessions, or a burst of connections would all choose the same standby.
        let _counted = self.count(cluster, target);
        let (began, patience) = (Tick::now(), ledger.state().member(member).breaker.patience());
        let mut attempt = pin!(attempt);
        let result = match tokio::time::timeout(patience, attempt.as_mut()).await {
            Ok(result) => result,
            Err(_) => {
                trial::note_fault(&ledger, &self.routes, cluster, member, began);
                if ledger.state().has_substitute(cluster, member) {
                    return None;
                }
                attempt.await
            }
        };
        match judge(&result) {
            Outcome::Answered => ledger.state().member(member).breaker.on_answer(began, Tick::now()),
            Outcome::Fault => trial::note_fault(&ledger, &self.routes, cluster, member, began),
            Outcome::Unclear => {}
        }
        Some(result)
    }

    /// Counts a session, or a pooled backend, on `target`. Keep the result as long as the backend.
    pub fn count(&self, cluster: &Cluster, target: &Target) -> Counted {
        let ledger = self.ledger(cluster.route.cluster);
        let share = ledger.state().member(target.member.endpoint.member).shares.clone();
        Counted { _share: share }
    }

    /// Reserves a place on an emptier standby for a session of the standby `target`. `None` if the sessions are spread evenly.
    pub fn claim_emptier(&self, cluster: &Cluster, target: &Target) -> Option<Claim> {
        let (ledger, own) = (self.ledger(cluster.route.cluster), target.member.endpoint.member);
        let mut state = ledger.state();
        let member = state.emptier_than(cluster, own).filter(|_| target.leads.is_none())?;
        Some(Claim { member, _shares: [state.member(member).shares.clone(), state.member(own).departures.clone()] })
    }

    /// How often a breaker of the cluster has opened since the gateway started.
    pub fn breakers_opened(&self, cluster: ClusterId) -> u64 {
        lock(&self.clusters).get(&cluster).map_or(0, |ledger| ledger.state().breakers_opened)
    }

    /// Forgets the clusters and members that are not in `table`.
    pub fn retain_clusters(&self, table: &RouteTable) {
        lock(&self.clusters).retain(|id, ledger| {
            table.clusters.get(id).inspect(|cluster| ledger.state().retain_members(cluster)).is_some()
        });
    }

    fn ledger(&self, cluster: ClusterId) -> Arc<Ledger> {
        lock(&self.clusters).entry(cluster).or_insert_with(|| Arc::new(Ledger::new(cluster))).clone()
    }

    /// Returns when one of `standbys` meets `need`, when none of them can, or after [`FRESH_WAIT`] and the time for a sample of the leader.
    async fn wait_for_one(&self, cluster: &Cluster, standbys: &[MemberId], need: Need) {
        let ledger = self.ledger(cluster.route.cluster);
        let to_leader = choice::leader_round_trip(cluster);
        // A reader that gave up on the first sample would need just as long to log in to the leader itself.
        let awaits_login = need.since.is_some()
            && !ledger.state().freshness.hears_leader()
            && standbys.iter().any(|member| choice::distance(cluster, *member) < to_leader);
        let patience = FRESH_WAIT + to_leader * if awaits_login { FIRST_SAMPLE_ROUND_TRIPS } else { 1 };
        let until = Tick::now() + patience;
        let waiting = async {
            loop {
                let learned = ledger.learned.notified();
                // The routes may change during the wait. A sampler for a member that they have dropped would end at once.
                let Some(cluster) = ledger.routed(&self.routes) else { return };
                if !ledger.state().is_worth_waiting(&cluster, standbys, need) {
                    return;
                }
                if !sampler::ensure_running(&ledger, &self.routes, &cluster, need, Some(until)) {
                    return;
                }
                learned.await;
            }
        };
        let _ = tokio::time::timeout(patience, waiting).await;
    }
}
