//! Changes the sync set of a running leader: which standbys count, and how many acknowledgements a commit needs.
//!
//! Each decision computes the wanted set. If that differs from the set that Postgres is to load, the recorded set is widened to cover both.
//! The change is settled when Postgres uses the new set, and `k` of its members have flushed past the leader's LSN of that moment.
//! Every step is recorded, so a new controller can continue from any of them. An asynchronous cluster has no set to change.

use super::isolated_leader;
use crate::assessments::rebuild::why_rebuild;
use crate::assessments::streaming::{caught_up, flushed_past};
use crate::assessments::{health, healthy_since, lease, node_roots};
use crate::memory::{Memory, SetMemory};
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochConfig, MemberRecord, SetChange, Standing, SyncSet};
use pgstead_types::report::{PrimarySeen, SetBy};
use pgstead_types::spec::Durability;
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId, Tick};
use std::collections::BTreeSet;

/// Whether commits may continue with fewer standbys than the spec asks for. This needs durability `available` and a healthy leader.
/// A corrupt leader must not have the only copy, since no standby can be rebuilt from it. A leader whose storage takes no writes would
/// gain nothing, and afterwards only its own promise could elect a successor.
pub(crate) fn may_degrade(cluster: &ClusterRecord, observed: &Observed, leader: MemberId) -> bool {
    cluster.spec.durability == Durability::Available && !health::has_bad_storage(cluster, observed, leader)
}

/// Whether the leader may commit without a standby: a fresh report shows that its guard enforces a lease, or it is the only member.
pub(crate) fn enforces_lease(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, leader: MemberId) -> bool {
    let lease = observed.fresh(cluster, leader, policy).and_then(|report| report.lease);
    cluster.members.len() < 2 || lease.is_some_and(|lease| lease.remaining_ms > 0)
}

/// Plans the next change of a confirmed epoch's sync set. The `spared` standbys are to be cascaded, and must leave the set.
pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    primary: &PrimarySeen,
    leader: MemberId,
    spared: &BTreeSet<Incarnation>,
) -> Plan {
    let mut plan = Plan::default();
    let Some(config) = cluster.config().filter(|config| !config.asynchronous) else {
        memory.set.interrupted();
        return plan;
    };
    // A change of the sync set counts as applied when the leader has both reported and loaded the set under a revision that contains the
    // change. The leader then follows no older record.
    let is_applied = |change: &SetChange| {
        let by = SetBy { epoch: cluster.epoch, revision: change.revision };
        let report = observed.fresh(cluster, leader, policy);
        report.is_some_and(|report| report.revision >= change.revision && report.set_by >= Some(by))
    };
    if lease::is_asynchronous(cluster) {
        // The cluster is becoming asynchronous, but a pending change of its sync set must still complete. The asynchronous epoch may wait
        // for a restart or a switchover, which in turn waits for that change.
        memory.set.interrupted();
        let Some(change) = &config.target else { return plan };
        return settle(cluster, memory.set.of(cluster.epoch), primary, is_applied(change), change, plan);
    }
    let may_leave =
        healthy_since::may_leave_from(cluster, observed, policy, memory).is_some_and(|from| observed.now >= from);
    let mut view = View::new(cluster, observed, policy, primary, config, leader, may_leave);
    view.spare(spared);
    let due = view.is_degrading_due(memory.set.of(cluster.epoch), observed, policy, &mut plan);
    if due
        && let Some(other) =
            isolated_leader::fail_over_instead_of_degrading(cluster, observed, policy, memory, leader, primary)
    {
        return other;
    }
    let memory = memory.set.of(cluster.epoch);
    let degraded = view.degraded().filter(|_| due);
    let goal = degraded.unwrap_or_else(|| view.goal(memory, observed.now, policy, &mut plan));
    if goal != *config.loaded() {
        memory.in_force = None;
        plan.change = Some(ClusterChange::SetSyncSet { epoch: cluster.epoch, set: goal });
        return plan;
    }
    if let Some(change) = &config.target {
        return settle(cluster, memory, primary, is_applied(change), change, plan);
    }
    memory.in_force = None;
    let wanted = cluster.spec.needed();
    if config.sync_set.needed < wanted && cluster.spec.durability == Durability::Available {
        let text = match config.sync_set.needed {
            0 => "commits are acknowledged by the leader alone; a standby that returns and catches up counts again"
                .into(),
            needed => format!("commits are acknowledged with {needed} of {wanted} standbys, until more return"),
        };
        plan.findings.push(Finding::error(FindingCode::Degraded, text).on_cluster(cluster.id).on_member(leader));
    } else if config.sync_set.needed < wanted {
        let text = format!(
            "commits are acknowledged with {} of {wanted} standbys, until more have caught up",
            config.sync_set.needed
        );
        plan.findings.push(Finding::warning(FindingCode::ShortOfCopies, text).on_cluster(cluster.id));
    }
    plan
}

/// Settles a change of the sync set. Once every WAL sender uses the target set, all commits that older sets acknowledged lie before the
/// leader's current LSN. When `k` members of the target have flushed past that LSN, an election by the target set finds them all.
fn settle(
    cluster: &ClusterRecord,
    memory: &mut SetMemory,
    primary: &PrimarySeen,
    is_applied: bool,
    change: &SetChange,
    mut plan: Plan,
) -> Plan {
    let wait = |why: &str| {
        Finding::info(FindingCode::SyncSetChanging, format!("the sync set is being changed: {why}"))
            .on_cluster(cluster.id)
    };
    let target = &change.set;
    // A matching sync set in the leader's report counts only under the revision of this change. An older report may show the same set from
    // an earlier change, while another change is still to be loaded.
    if !is_applied || primary.sync_set.as_ref() != Some(target) {
        memory.in_force = None;
        plan.findings.push(wait("the leader's WAL senders must all have seen it"));
        return plan;
    }
    let from = match &memory.in_force {
        Some((known, from)) if known == change => *from,
        _ => primary.flushed,
    };
    memory.in_force = Some((change.clone(), from));
    let flushed = target.members.iter().filter(|incarnation| flushed_past(primary, **incarnation, from)).count();
    if flushed >= usize::from(target.needed) {
        plan.change = Some(ClusterChange::SettleSyncSet { epoch: cluster.epoch, set: target.clone() });
    } else {
        plan.findings.push(wait("its standbys must have what was acknowledged before"));
    }
    plan
}

/// The state of the standbys, from which the wanted sync set is computed.
struct View {
    now: SyncSet,
    /// The number `k` of acknowledgements that the spec asks for.
    wanted: u8,
    /// Whether the sync set may degrade, so that commits continue with fewer acknowledgements than the spec asks for.
    may_degrade: bool,
    /// Whether the sync set may degrade to empty, so that the leader commits without any standby.
    may_be_alone: bool,
    /// The durability became `strict` while the sync set was degraded. Commits must wait for the spec's `k` standbys again, even if too few
    /// are reachable.
    waits_again: bool,
    streaming: BTreeSet<Incarnation>,
    /// Every standby, including those that need a rebuild.
    standbys: BTreeSet<Incarnation>,
    /// The standbys outside the sync set that have caught up.
    joining: BTreeSet<Incarnation>,
    /// The members of the sync set that need a rebuild or are to go down by plan, and must leave the set first.
    leaving: BTreeSet<Incarnation>,
    /// The members of the sync set that are leaving the cluster. They leave the set once enough others stream.
    departing: BTreeSet<Incarnation>,
    /// The members of the sync set that are to be cascaded. They count normally until they have left the set.
    spared: BTreeSet<Incarnation>,
    /// The standbys that would be lost with the leader's zone or region. They do not join the set, and leave it once enough others stream.
    neighbours: BTreeSet<Incarnation>,
    /// The standbys on locked-out nodes. They leave the set as soon as enough others stream.
    locked_out: BTreeSet<Incarnation>,
    /// Some standby is cascaded, so the sync set must keep `k + 1` members.
    has_cascaded_standby: bool,
}

impl View {
    fn new(
        cluster: &ClusterRecord,
        observed: &Observed,
        policy: &Policy,
        primary: &PrimarySeen,
        config: &EpochConfig,
        leader: MemberId,
        may_leave: bool,
    ) -> Self {
        let now = config.loaded().clone();
        let standbys = || cluster.members.values().filter(|member| member.id != leader);
        let streams = |incarnation: Incarnation| {
            primary.senders.iter().any(|sender| sender.incarnation == Some(incarnation) && sender.streaming)
        };
        // Surplus members keep their role until the leader has been healthy for a while, because they may have the last good data.
        // Under an unhealthy leader they count in the sync set again, so that one of them can be elected.
        let none_leaves = cluster.members_surplus() > 0 && !may_leave;
        let leaving_may_join = none_leaves && !health::is_healthy(cluster, observed, policy, leader);
        let spec = cluster.spec.needed();
        let neighbours = observed.neighbours(cluster, leader);
        let is_neighbour = |member: &MemberRecord| neighbours.contains(&member.id);
        let is_locked_out = |member: &&MemberRecord| observed.locked_out.contains(&member.node);
        let mut view = Self {
            locked_out: standbys().filter(is_locked_out).map(MemberRecord::current).collect(),
            neighbours: standbys().filter(|member| is_neighbour(member)).map(MemberRecord::current).collect(),
            wanted: if none_leaves { spec.max(now.needed) } else { spec },
            may_degrade: may_degrade(cluster, observed, leader),
            may_be_alone: enforces_lease(cluster, observed, policy, leader),
            waits_again: config.degraded && cluster.spec.durability == Durability::Strict,
            standbys: standbys().map(|member| member.current()).collect(),
            streaming: standbys().map(|member| member.current()).filter(|incarnation| streams(*incarnation)).collect(),
            joining: BTreeSet::new(),
            leaving: BTreeSet::new(),
            departing: BTreeSet::new(),
            spared: BTreeSet::new(),
            has_cascaded_standby: !cluster.upstreams.is_empty(),
            now,
        };
        // A standby that the next leader might refuse joins the set only if the set has too few standbys without it.
        let is_short = view.count_streaming(&view.now.members) < usize::from(view.wanted);
        for member in standbys() {
            let incarnation = member.current();
            let broken = why_rebuild(cluster, observed, policy, member).is_some();
            let departs = member.standing == Standing::Leaving;
            if departs && !none_leaves && view.now.members.contains(&incarnation) {
                view.departing.insert(incarnation);
            }
            let can_be_rebuilt = || health::no_good_source(cluster, observed, leader, member).is_none();
            match (view.now.members.contains(&incarnation), broken) {
                (true, true) if can_be_rebuilt() => _ = view.leaving.insert(incarnation),
                (true, false) if cluster.withdraws(member.id) => _ = view.leaving.insert(incarnation),
                // A member that is to go down returns to the set only if commits would otherwise wait for ever.
                (false, _)
                    if cluster.withdraws(member.id) && !(is_short && cluster.spec.durability == Durability::Strict) => {
                }
                (false, _) if is_neighbour(member) => {}
                (false, _)
                    if !is_short && !node_roots::is_trusted_by_set(cluster, observed, policy, &view.now, member) => {}
                (false, false) if (!departs || leaving_may_join) && caught_up(primary, incarnation) => {
                    _ = view.joining.insert(incarnation)
                }
                _ => {}
            }
        }
        view
    }

    fn spare(&mut self, spared: &BTreeSet<Incarnation>) {
        self.joining.retain(|incarnation| !spared.contains(incarnation));
        self.spared = self.now.members.intersection(spared).copied().collect();
    }

    /// Counts how many of `members` stream from the leader.
    fn count_streaming(&self, members: &BTreeSet<Incarnation>) -> usize {
        members.intersection(&self.streaming).count()
    }

    /// The standbys that are in the sync set or could join it.
    fn candidates(&self) -> BTreeSet<Incarnation> {
        self.now.members.union(&self.joining).copied().collect()
    }
    fn staying(&self, members: &BTreeSet<Incarnation>) -> BTreeSet<Incarnation> {
        members.difference(&self.leaving).copied().collect()
    }

    /// Whether too few standbys have streamed for so long that the sync set should degrade.
    fn is_degrading_due(&self, memory: &mut SetMemory, observed: &Observed, policy: &Policy, plan: &mut Plan) -> bool {
        let enough = usize::from(self.now.needed.min(self.wanted));
        if self.count_streaming(&self.staying(&self.candidates())) >= enough {
            memory.interrupted();
            return false;
        }
        // While standbys that need a rebuild still acknowledge, no commit waits. The controller then gives disconnected standbys more time
        // to return before it degrades the sync set.
        let acknowledged = self.count_streaming(&self.candidates()) >= enough;
        let patience = if acknowledged { policy.degrade_after.max(policy.shrink_after) } else { policy.degrade_after };
        let until = memory.short_since(memory.epoch, observed) + patience;
        if self.may_degrade && observed.now < until {
            plan.wake_at = Some(plan.wake_at.map_or(until, |held| held.min(until)));
        }
        self.may_degrade && observed.now >= until
    }

    /// The degraded sync set: only the usable standbys that stream now. `None` if there are none and the leader has no lease.
    fn degraded(&self) -> Option<SyncSet> {
        let members: BTreeSet<Incarnation> =
            self.staying(&self.candidates()).intersection(&self.streaming).copied().collect();
        let set = SyncSet { needed: count(members.len()), members };
        (set.needed > 0 || self.may_be_alone).then_some(set)
    }

    fn goal(&self, memory: &mut SetMemory, now: Tick, policy: &Policy, plan: &mut Plan) -> SyncSet {
        memory
            .away
            .retain(|incarnation, _| self.now.members.contains(incarnation) && !self.streaming.contains(incarnation));
        for incarnation in self.now.members.difference(&self.streaming) {
            memory.away.entry(*incarnation).or_insert(now);
        }
        let mut members = self.candidates();
        let mut needed = self.now.needed.min(self.wanted);
        if self.waits_again {
            // If too few standbys stream, unreachable and broken ones join the set too. Commits wait for them, or for their next
            // incarnations.
            if self.count_streaming(&self.staying(&members)) < usize::from(self.wanted) {
                members.extend(self.standbys.difference(&self.neighbours));
            }
            needed = self.wanted.min(count(members.len())).max(needed);
        }
        let lasting = &(&self.staying(&members) - &self.departing) - &self.neighbours;
        // While any standby is cascaded, the sync set keeps one standby more than `k`. To raise `k` further, the controller first sends
        // cascaded standbys back to the leader.
        let live = self.count_streaming(&lasting).saturating_sub(usize::from(self.has_cascaded_standby));
        // `k` is raised only when that many remaining standbys stream, so raising it never makes commits wait.
        if live > usize::from(needed) {
            needed = self.wanted.min(count(live)).max(needed);
        }
        // A standby leaves the sync set if it needs a rebuild, is to be cascaded or has been disconnected for a long time, provided that
        // `k` others stream. Neither commits nor elections then wait for it.
        let long_away = |incarnation: &Incarnation| {
            self.locked_out.contains(incarnation)
                || memory.away.get(incarnation).is_some_and(|since| now >= *since + policy.shrink_after)
        };
        let may_go = |members: &BTreeSet<Incarnation>, incarnation: &Incarnation| {
            let rest: BTreeSet<Incarnation> = members.iter().copied().filter(|other| other != incarnation).collect();
            rest.len() >= usize::from(needed) && self.count_streaming(&rest) >= usize::from(needed)
        };
        // The leader's neighbours leave first. Otherwise they could be counted as the reason to remove a standby in another zone.
        for incarnation in &self.neighbours {
            if may_go(&members, incarnation) {
                members.remove(incarnation);
            }
        }
        for incarnation in self.now.members.iter() {
            let goes =
                self.leaving.contains(incarnation) || self.spared.contains(incarnation) || long_away(incarnation);
            if goes && may_go(&members, incarnation) {
                members.remove(incarnation);
            }
        }
        // A healthy departing member leaves the set only if `k` healthy standbys remain. While any standby is cascaded, the set needs one
        // more. If it lacks that one, the cascaded standby returns to the leader first.
        for incarnation in self.departing.iter().filter(|incarnation| !self.leaving.contains(incarnation)) {
            let rest: BTreeSet<Incarnation> = members.iter().copied().filter(|other| other != incarnation).collect();
            let enough = rest.len() >= usize::from(needed) + usize::from(self.has_cascaded_standby);
            if enough && self.count_streaming(&self.staying(&rest)) >= usize::from(needed) {
                members.remove(incarnation);
            }
        }
        let next = memory
            .away
            .iter()
            .filter(|(incarnation, _)| members.contains(incarnation))
            .map(|(_, since)| *since + policy.shrink_after);
        if let Some(next) = next.filter(|at| *at > now).min() {
            plan.wake_at = Some(plan.wake_at.map_or(next, |held| held.min(next)));
        }
        if needed == 0 {
            members.clear();
        }
        SyncSet { members, needed }
    }
}

fn count(members: usize) -> u8 {
    u8::try_from(members).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests;
