//! Plans cascading replication: in each zone other than the leader's, one standby (the relay) replicates to the others.
//!
//! A cascaded standby is in no sync set, and the set keeps at least `k + 1` standbys. Cascading starts when the record has not changed
//! for a while. It ends as soon as the relay is unhealthy, and its standbys then stream from the leader again.
//! Joining and leaving members are neither relays nor cascaded.

use crate::assessments::rebuild::why_rebuild;
use crate::assessments::streaming::{caught_up, receives, streams};
use crate::assessments::{health, lease};
use crate::memory::Memory;
use crate::observed::{Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochConfig, MemberRecord, Standing};
use pgstead_types::report::PrimarySeen;
use pgstead_types::survival::Place;
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId, NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};

/// A member's failed cascades are forgotten after this many times `cascade_pause` without a failure, about two hours.
const PAUSES_KEPT: u32 = 128;

/// The standbys that should be cascaded, each with its relay. Those that are still in the sync set must leave it first.
pub(crate) fn wanted(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    primary: &PrimarySeen,
    leader: MemberId,
) -> BTreeMap<Incarnation, Incarnation> {
    let Some(config) = cluster.config().filter(|_| may_cascade(cluster, observed)) else {
        memory.cascade.broken.clear();
        return BTreeMap::new();
    };
    let Some(view) = View::new(cluster, observed, policy, memory, primary, config, leader) else {
        return BTreeMap::new();
    };
    let mut relays: BTreeMap<&Place, &MemberRecord> = BTreeMap::new();
    for (place, members) in &view.zones {
        // A zone keeps its current relay for as long as that member qualifies.
        let able = || members.iter().copied().filter(|member| view.can_relay(member));
        let is_relay = |member: &&MemberRecord| cluster.upstreams.values().any(|relay| *relay == member.current());
        if let Some(relay) = able().find(is_relay).or_else(|| able().next()) {
            relays.insert(place, relay);
        }
    }
    let mut cascaded: Vec<(&MemberRecord, &MemberRecord)> = Vec::new();
    for (place, relay) in relays {
        let others = view.zones.get(place).into_iter().flatten().filter(|member| member.id != relay.id);
        // A relay whose daemon is unreachable keeps its standbys, but cannot admit new ones.
        // No standby starts to cascade while surplus members are leaving, so that the sync set loses no more members.
        let may_begin = view.reachable.contains(&relay.id) && cluster.members_surplus() == 0;
        let is_order = |member: &MemberRecord| cluster.upstreams.get(&member.current()) == Some(&relay.current());
        let can_be = |member: &&&MemberRecord| view.can_cascade(member) && (may_begin || is_order(member));
        cascaded.extend(others.filter(can_be).map(|member| (*member, relay)));
    }
    // Standbys outside the sync set are cascaded first. Within each group, the highest member id goes first.
    cascaded.sort_by_key(|(member, _)| (view.counts(member), std::cmp::Reverse(member.id)));
    let mut wanted: BTreeMap<Incarnation, Incarnation> = BTreeMap::new();
    for (member, relay) in cascaded {
        let spared: BTreeSet<Incarnation> = wanted.keys().copied().chain([member.current()]).collect();
        if view.can_spare(&spared, member) {
            wanted.insert(member.current(), relay.current());
        }
    }
    wanted
}

/// Whether cascading is allowed now: no planned operation is running, and the cluster is synchronous or asynchronous as its spec asks.
fn may_cascade(cluster: &ClusterRecord, observed: &Observed) -> bool {
    cluster.may_cascade()
        && cluster.creating.is_none()
        && cluster.spec.is_asynchronous() == lease::is_asynchronous(cluster)
        && !observed.places.is_empty()
}

/// Plans the next change of the standbys' upstreams. A cascade is ended at once, but started only when the record has not changed for a
/// while.
pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    wanted: &BTreeMap<Incarnation, Incarnation>,
) -> Plan {
    let set = |upstreams| Plan::change(ClusterChange::SetUpstreams { epoch: cluster.epoch, upstreams });
    let stands = |(member, relay): &(&Incarnation, &Incarnation)| wanted.get(member) == Some(*relay);
    let kept: BTreeMap<Incarnation, Incarnation> =
        cluster.upstreams.iter().filter(stands).map(|(member, relay)| (*member, *relay)).collect();
    if kept != cluster.upstreams {
        for (member, relay) in cluster.upstreams.iter().filter(|(member, _)| !kept.contains_key(member)) {
            memory.cascade.pause(member.member, relay.member, observed.now, policy);
        }
        return set(kept);
    }
    let mut plan = Plan::default();
    let Some(config) = cluster.config().filter(|_| may_cascade(cluster, observed)) else { return plan };
    // A standby is cascaded only after it has left both the recorded sync set and the set that Postgres is to load.
    let counts = |incarnation: &Incarnation| {
        config.sync_set.members.contains(incarnation) || config.loaded().members.contains(incarnation)
    };
    let next: BTreeMap<Incarnation, Incarnation> =
        wanted.iter().filter(|(member, _)| !counts(member)).map(|(member, relay)| (*member, *relay)).collect();
    let stable_from = stable_from(policy, memory);
    if next != cluster.upstreams && stable_from.is_some_and(|from| from <= observed.now) {
        return set(next);
    }
    let memory = &memory.cascade;
    let broken = memory.broken.values().map(|since| *since + policy.cascade_patience);
    let times = broken.chain(memory.paused.values().map(|pause| pause.until)).chain(stable_from);
    if let Some(at) = times.filter(|at| *at > observed.now).min() {
        plan = plan.until(at);
    }
    plan
}

/// The time at which the record will have been unchanged for long enough to start a cascade.
fn stable_from(policy: &Policy, memory: &Memory) -> Option<Tick> {
    memory.phase.map(|(_, since)| since + policy.cascade_after)
}

/// Sends cascaded standbys back to the leader if both the leader's node and their relay are unreachable. They may be the only possible
/// witnesses. But only the leader's node can admit them, so a working stream is kept while the leader may still commit, under its
/// lease or this standby's refusal. That stream is the only way for those commits to reach another disk.
pub(crate) fn without_gone_relays(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> Option<ClusterChange> {
    let is_over = observed.lease_is_over(cluster, leader, policy);
    let goes_on = |member: &Incarnation, relay: &Incarnation| {
        let Some(report) = observed.fresh(cluster, member.member, policy) else { return !is_over };
        let streams = report.as_standby().is_some_and(|standby| receives(cluster, standby, Some(relay.member)));
        streams && (!is_over || report.refusing.is_some())
    };
    let is_gone = |relay: &Incarnation| {
        let node = cluster.members.get(&relay.member).map(|member| member.node);
        let presence = node.map_or(Presence::Gone, |node| observed.presence(node, policy));
        match presence {
            Presence::Gone | Presence::Silent { .. } => true,
            Presence::Doubtful { .. } => false,
            Presence::Fresh => observed.last(cluster, relay.member).is_none_or(|report| report.as_standby().is_none()),
        }
    };
    let kept: BTreeMap<Incarnation, Incarnation> = cluster
        .upstreams
        .iter()
        .filter(|(member, relay)| !is_gone(relay) || goes_on(member, relay))
        .map(|(member, relay)| (*member, *relay))
        .collect();
    (kept != cluster.upstreams).then_some(ClusterChange::SetUpstreams { epoch: cluster.epoch, upstreams: kept })
}

/// The time from which currently or formerly cascaded standbys count as witnesses against an unreachable leader: the end of its lease.
/// `None` if there are no such standbys, or the lease has expired.
pub(crate) fn witnesses_from(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> Option<Tick> {
    let node = cluster.members.get(&leader).map(|member| member.node);
    let somebody = !(cluster.upstreams.is_empty() && cluster.returned.is_empty());
    somebody.then(|| observed.lease_end(node, policy)).filter(|end| *end > observed.now)
}

/// The finding for a standby that does not stream from its upstream, which is its relay or the leader.
pub(crate) fn not_streaming_finding(cluster: &ClusterRecord, member: &MemberRecord) -> Finding {
    let name = |id: MemberId| cluster.members.get(&id).map_or("?", |member| member.name.as_str());
    let text = match cluster.relay_of(member.id) {
        Some(relay) => format!("{} does not stream from {}, which is to feed it", member.name, name(relay)),
        None => format!("{} does not stream from the leader", member.name),
    };
    Finding::warning(FindingCode::NotStreaming, text).on_cluster(cluster.id).on_member(member.id)
}

/// The state of the standbys, from which relays and cascaded standbys are chosen.
struct View<'a> {
    config: &'a EpochConfig,
    /// The standbys in each zone other than the leader's, without joining and leaving members.
    zones: BTreeMap<Place, Vec<&'a MemberRecord>>,
    asynchronous: bool,
    /// The number `k` of acknowledgements that a commit needs, now or by the spec, whichever is greater.
    needed: usize,
    /// The standbys that are in the sync set or could join it at once, and are not leaving.
    countable: BTreeSet<Incarnation>,
    streaming: BTreeSet<Incarnation>,
    /// The standbys that are cascaded now and can remain so.
    cascaded: BTreeSet<MemberId>,
    able: BTreeSet<MemberId>,
    cascadable: BTreeSet<MemberId>,
    /// The standbys whose nodes are reachable.
    reachable: BTreeSet<MemberId>,
    is_stable: bool,
    /// The standbys whose sessions are moving away. Recording that has changed the record, and must not start the wait again.
    vacating: BTreeSet<MemberId>,
}

impl<'a> View<'a> {
    fn new(
        cluster: &'a ClusterRecord,
        observed: &Observed,
        policy: &Policy,
        memory: &mut Memory,
        primary: &PrimarySeen,
        config: &'a EpochConfig,
        leader: MemberId,
    ) -> Option<Self> {
        let place = |node: NodeId| observed.places.get(&node);
        let home = place(cluster.members.get(&leader)?.node)?;
        let now = observed.now;
        let is_stable = stable_from(policy, memory).is_some_and(|from| from <= now);
        let kept = policy.cascade_pause * PAUSES_KEPT;
        memory.cascade.paused.retain(|member, pause| cluster.members.contains_key(member) && now < pause.until + kept);
        memory.cascade.broken.retain(|member, _| cluster.members.contains_key(member));
        let unfit = health::unfit(cluster, observed);
        let neighbours = observed.neighbours(cluster, leader);
        let mut view = Self {
            config,
            zones: BTreeMap::new(),
            asynchronous: config.asynchronous,
            needed: usize::from(config.loaded().needed.max(cluster.spec.needed())),
            countable: BTreeSet::new(),
            streaming: BTreeSet::new(),
            cascaded: BTreeSet::new(),
            able: BTreeSet::new(),
            cascadable: BTreeSet::new(),
            reachable: BTreeSet::new(),
            is_stable,
            vacating: cluster.sessions.iter().flat_map(|sessions| sessions.vacating.iter().copied()).collect(),
        };
        for member in cluster.members.values().filter(|member| member.id != leader) {
            let (id, incarnation) = (member.id, member.current());
            let fresh = observed.fresh(cluster, id, policy);
            let standby = fresh.and_then(|report| report.as_standby());
            let is_healthy = !unfit.contains(&id) && why_rebuild(cluster, observed, policy, member).is_none();
            let direct = streams(primary, member);
            let receives_direct = direct && standby.is_some_and(|standby| receives(cluster, standby, None));
            let relay = cluster.upstreams.get(&incarnation).map(|relay| relay.member);
            let relays = cluster.upstreams.values().any(|by| *by == incarnation);
            let is_streaming = relay.is_some_and(|relay| standby.is_some_and(|s| receives(cluster, s, Some(relay))));
            // Without a fresh report from the standby's node, the leader's WAL senders show whether it streams.
            let has_stream = match (relay, fresh) {
                (Some(_), _) => is_streaming,
                (None, Some(_)) => receives_direct,
                (None, None) => direct,
            };
            // A cascade is ended if a member does not stream for too long. That timer runs only for relays, and for cascaded standbys whose
            // nodes are reachable.
            let matters = relays || (relay.is_some() && fresh.is_some());
            let since = memory.cascade.broken_since(id, matters && !has_stream, now);
            let is_broken = since.is_some_and(|since| now >= since + policy.cascade_patience);
            let paused = memory.cascade.is_paused(id, now);
            if fresh.is_some() {
                view.reachable.insert(id);
            }
            if direct {
                view.streaming.insert(incarnation);
            }
            let counts = config.loaded().members.contains(&incarnation);
            let could = is_healthy && (caught_up(primary, incarnation) || relay.is_some());
            if member.standing != Standing::Leaving && (counts || could) && !neighbours.contains(&id) {
                view.countable.insert(incarnation);
            }
            // A relay survives a short break of its stream, but not if its Postgres is no longer a standby. If only its daemon is
            // unreachable, it continues while it streams from the leader and some standby streams from it.
            let has_cascaded_standby = || {
                let cascaded =
                    cluster.upstreams.iter().filter(|(_, by)| **by == incarnation).map(|(cascaded, _)| cascaded.member);
                let seen = |id| observed.fresh(cluster, id, policy).and_then(|report| report.as_standby());
                cascaded.filter_map(seen).any(|standby| receives(cluster, standby, Some(id)))
            };
            let is_there = match observed.presence(member.node, policy) {
                Presence::Fresh => standby.is_some(),
                Presence::Doubtful { .. } => true,
                Presence::Gone | Presence::Silent { .. } => direct && has_cascaded_standby(),
            };
            let relays_on = relays && is_there && !is_broken;
            if is_healthy
                && relay.is_none()
                && (relays_on || (receives_direct && !paused && caught_up(primary, incarnation)))
            {
                view.able.insert(id);
            }
            if relay.is_some() && is_healthy && !is_broken {
                view.cascaded.insert(id);
            }
            if view.cascaded.contains(&id)
                || (is_healthy && receives_direct && caught_up(primary, incarnation) && !paused)
            {
                view.cascadable.insert(id);
            }
            let settled = member.standing == Standing::Settled;
            if let Some(place) = place(member.node).filter(|place| settled && *place != home) {
                view.zones.entry(place.clone()).or_default().push(member);
            }
        }
        Some(view)
    }

    fn counts(&self, member: &MemberRecord) -> bool {
        self.config.loaded().members.contains(&member.current())
    }
    /// Whether the member can be a relay: it streams from the leader, and is in the sync set unless the cluster is asynchronous.
    fn can_relay(&self, member: &MemberRecord) -> bool {
        self.able.contains(&member.id) && (self.asynchronous || self.counts(member))
    }
    fn can_cascade(&self, member: &MemberRecord) -> bool {
        self.cascadable.contains(&member.id)
    }

    /// Whether the sync set keeps `k + 1` standbys if those in `spared` leave it to stream from a relay. If `member` is in the set now, the
    /// remaining standbys must all be streaming, and the record must have been unchanged for a while.
    fn can_spare(&self, spared: &BTreeSet<Incarnation>, member: &MemberRecord) -> bool {
        if self.asynchronous {
            return true;
        }
        let rest: BTreeSet<Incarnation> = self.countable.difference(spared).copied().collect();
        let live = rest.intersection(&self.streaming).count();
        if self.counts(member) {
            return (self.is_stable || self.vacating.contains(&member.id)) && live > self.needed;
        }
        rest.len() > self.needed && live >= self.needed
    }
}

#[cfg(test)]
mod tests;
