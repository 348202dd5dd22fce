//! Removes members when the cluster has more than its spec asks for. New members need no plan here: they are recorded with the spec,
//! copied like any standby, and join the sync set when they have caught up.
//!
//! A member leaves in three recorded steps, and it is safe to stop after each. It is marked as leaving. It leaves the sync set in
//! place while enough others stream. It is removed when no election needs it and no WAL sender counts it.

use super::deletion::leaves_volume;
use super::move_member;
use crate::Connection;
use crate::assessments::healthy_since::{may_leave_from, trusted_from};
use crate::assessments::rebuild::why_rebuild;
use crate::assessments::streaming::{caught_up, streams};
use crate::assessments::{evacuation, health, home_regions, lease, planned_stop, streaming, zone_survival};
use crate::memory::Memory;
use crate::observed::{NodeSeen, Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, DEPARTED_MAX, Duty, EpochConfig, ExtraStep, MemberRecord, NodeService, SAFEGUARDS,
    Standing,
};
use pgstead_types::report::{DataSeen, PostgresSeen, PrimarySeen};
use pgstead_types::size::VolumeSize;
use pgstead_types::{Bytes, Finding, FindingCode, MemberId, SnapshotId, Tick};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Whether the cluster has as many members as its spec asks for, none is leaving, and every new one streams.
pub(crate) fn are_as_asked(cluster: &ClusterRecord, primary: &PrimarySeen) -> bool {
    cluster.full_members().count() == usize::from(cluster.spec.members)
        && cluster.full_members().all(|member| match member.standing {
            Standing::Settled => true,
            Standing::Joining => streams(primary, member) || cluster.leadership.leader() == Some(member.id),
            Standing::Leaving => false,
        })
}

/// Whether the reachable members' volumes are at least as large as the spec asks. Volumes without a size limit always are.
pub(crate) fn volumes_are_as_asked(cluster: &ClusterRecord, observed: &Observed) -> bool {
    let (data, wal) = (cluster.spec.volume_size, cluster.spec.wal_volume_size);
    if data.is_none() && wal.is_none() {
        return true;
    }
    let holds =
        |size: Option<Bytes>, asked: Option<VolumeSize>| size.zip(asked).is_none_or(|(size, asked)| size >= asked.0);
    // The volume on an unreachable node grows when the node returns. The operation does not wait for it.
    let reachable = cluster.members.values().filter_map(|member| {
        let node = observed.nodes.get(&member.node).filter(|node| node.connection == Connection::Open)?;
        Some(node.report.members.iter().find(|report| report.member == member.id))
    });
    reachable
        .into_iter()
        .all(|report| report.is_some_and(|seen| holds(seen.volume_size, data) && holds(seen.wal_volume_size, wal)))
}

/// Plans the next step of removing surplus members. It is called under a confirmed leader, when no other change is due.
pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    primary: &PrimarySeen,
    leader: MemberId,
) -> Plan {
    let Some(config) = cluster.config().filter(|_| cluster.members_surplus() > 0) else {
        memory.missed.clear();
        return Plan::default();
    };
    let view = Members::of(cluster, observed, policy, memory, primary, leader);
    view.note_missed(memory);
    let moves = move_member::progress(cluster, observed, policy, memory, primary, leader);
    let too_many = cluster.members_surplus().saturating_sub(moves.beside());
    if moves.plan.change.is_some() || too_many == 0 {
        return moves.plan;
    }
    let Some(from) = may_leave_from(cluster, observed, policy, memory) else {
        let name = cluster.members.get(&leader).map_or("?", |member| member.name.as_str());
        let text = format!(
            "there are too many members and none leaves: the leader {name} is unhealthy, and others may have the last good data; switch over, or {}",
            match cluster.moving {
                Some(_) => "cancel the move (`pgstead member move ... --cancel`)",
                None => "ask for as many --members as there are",
            }
        );
        return moves.plan.with(Finding::warning(FindingCode::MemberLeaving, text).on_cluster(cluster.id));
    };
    if observed.now < from {
        let text = "there are too many members; none leaves before the leader has been seen well for a while";
        return moves.plan.with(Finding::info(FindingCode::MemberLeaving, text).on_cluster(cluster.id)).until(from);
    }
    // Which surplus member leaves depends on which nodes are reachable, so the controller waits while any node's state is uncertain.
    let unsure = cluster.members.values().filter_map(|member| match observed.presence(member.node, policy) {
        Presence::Doubtful { until } => Some(until),
        Presence::Fresh | Presence::Gone | Presence::Silent { .. } => None,
    });
    if let Some(until) = unsure.min() {
        return moves.plan.until(until);
    }
    let marked = || cluster.full_members().filter(|member| member.standing == Standing::Leaving);
    if marked().count() < too_many {
        let moved = view.staying().find(|member| moves.ready.contains(&member.id));
        // With `members_in`, a usable member in the right region stays. If only the leader is in the wrong one, it hands over first.
        let misplaced = home_regions::misplaced(cluster, observed);
        let is_wanted = |member: &MemberRecord| !misplaced.is_empty() && !misplaced.contains(&member.id);
        let free = view.staying().filter(|member| !moves.waiting.contains(&member.id));
        // A cluster of one member cannot move, so its only standby in the right region stays even while it is unusable.
        let free = free.filter(|member| !(is_wanted(member) && (view.is_usable(member) || cluster.spec.members == 1)));
        let order =
            |member: &&MemberRecord| (view.shortfall_without(member, None), is_wanted(member), view.usefulness(member));
        let next = moved.or_else(|| free.min_by_key(order));
        return next.map_or(moves.plan, |member| {
            Plan::change(ClusterChange::MarkLeaving { member: member.id, instead_of: None })
        });
    }
    let mut plan = moves.plan;
    let next = view.staying().filter_map(|member| view.trusted_from.get(&member.id)).filter(|at| **at > observed.now);
    if let Some(at) = next.min() {
        plan = plan.until(*at);
    }
    for member in marked() {
        match waits_for(&view, config, member) {
            None if view.may_stay_warm(member) => {
                return Plan::change(ClusterChange::Extra {
                    step: ExtraStep::Assign { member: member.id, duty: Duty::Warm },
                });
            }
            None => {
                let lost = !view.is_reachable(member);
                return Plan::change(ClusterChange::RemoveMember { member: member.id, lost });
            }
            Some(why) => {
                let text = format!("{} is leaving the cluster: {why}", member.name);
                plan = plan
                    .with(Finding::info(FindingCode::MemberLeaving, text).on_cluster(cluster.id).on_member(member.id));
            }
        }
    }
    view.swap_leaving_member(memory, plan)
}

/// Permits the node of a departed member to remove its data. The leader and enough standbys must have been healthy for a while,
/// and those standbys must have caught up.
pub(crate) fn release(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
) -> Option<ClusterChange> {
    release_next(cluster, observed, policy).filter(|_| has_enough_copies(cluster, observed, policy, memory))
}

/// Whether the confirmed leader and enough of the full members that stay have been healthy for a while, and have caught up.
pub(super) fn has_enough_copies(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
) -> bool {
    let Some(config) = cluster.config().filter(|_| cluster.is_confirmed()) else { return false };
    let leader = config.leader.member;
    let Some(primary) = observed.fresh(cluster, leader, policy).and_then(|report| report.as_primary()) else {
        return false;
    };
    may_leave_from(cluster, observed, policy, memory).is_some_and(|from| observed.now >= from)
        && Members::of(cluster, observed, policy, memory, primary, leader).missing_copies(config, leader) == 0
}

/// Permits the removal of one departed member's data. The caller has seen that enough other members have it.
pub(super) fn release_next(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<ClusterChange> {
    cluster.departed.values().find_map(|departed| {
        let report = observed.fresh(cluster, departed.member.id, policy)?;
        if leaves_volume(departed, report) {
            return None;
        }
        // The controller permits the removal of a departed member's data only if the node can remove it at once. After a delay, the other
        // copies might no longer be healthy.
        let is_down = matches!(report.postgres, PostgresSeen::Down { .. });
        let is_known = !matches!(report.data, DataSeen::Foreign { .. });
        if !is_down || !is_known || !report.volume_present || cluster.holds_abandoned_data(report) {
            return None;
        }
        let (member, session) = (departed.member.id, report.session);
        (departed.released != Some(session)).then(|| ClusterChange::ReleaseData {
            member,
            session,
            snapshots: snapshots_of(&departed.member, observed),
        })
    })
}

/// The snapshots of a departed member's volume, which an event names when the volume's removal is permitted. Empty while a connected node
/// runs an older version of pgstead, which would not record that event.
fn snapshots_of(member: &MemberRecord, observed: &Observed) -> Vec<SnapshotId> {
    let is_older = |seen: &NodeSeen| seen.connection == Connection::Open && seen.report.record_form < SAFEGUARDS;
    if observed.nodes.values().any(is_older) {
        return Vec::new();
    }
    let storage = observed.nodes.get(&member.node).and_then(|seen| seen.report.storage.as_ref());
    let all = storage.into_iter().flat_map(|storage| &storage.snapshots);
    all.filter(|snapshot| snapshot.volume == member.volume).map(|snapshot| snapshot.id).collect()
}

/// The number of standbys that must have all commits before a member may be removed.
fn wanted_copies(cluster: &ClusterRecord) -> usize {
    usize::from(cluster.spec.needed().max(u8::from(cluster.spec.members > 1)))
}

/// The observed state of all members, for choosing the member that leaves and checking that enough copies remain.
struct Members<'a> {
    cluster: &'a ClusterRecord,
    observed: &'a Observed,
    policy: &'a Policy,
    primary: &'a PrimarySeen,
    leader: MemberId,
    unfit: BTreeSet<MemberId>,
    /// For each healthy member, the time at which it will have been healthy for long enough.
    trusted_from: BTreeMap<MemberId, Tick>,
}

impl<'a> Members<'a> {
    fn of(
        cluster: &'a ClusterRecord,
        observed: &'a Observed,
        policy: &'a Policy,
        memory: &Memory,
        primary: &'a PrimarySeen,
        leader: MemberId,
    ) -> Self {
        let from = |member: &MemberId| Some((*member, trusted_from(cluster, observed, policy, memory, *member)?));
        let trusted_from = cluster.members.keys().filter_map(from).collect();
        Self { cluster, observed, policy, primary, leader, unfit: health::unfit(cluster, observed), trusted_from }
    }

    /// The standbys among the full members that are not marked as leaving.
    fn staying(&self) -> impl Iterator<Item = &'a MemberRecord> {
        let leader = self.leader;
        let stays = move |member: &&MemberRecord| member.id != leader && member.standing != Standing::Leaving;
        self.cluster.full_members().filter(stays)
    }

    fn is_reachable(&self, member: &MemberRecord) -> bool {
        self.observed.fresh(self.cluster, member.id, self.policy).is_some()
    }

    /// Whether the member is reachable and healthy, and needs no rebuild.
    fn is_usable(&self, member: &MemberRecord) -> bool {
        health::is_healthy(self.cluster, self.observed, self.policy, member.id)
            && why_rebuild(self.cluster, self.observed, self.policy, member).is_none()
    }

    /// Whether a surplus member can be the extra standby that the cluster lacks, which saves a copy. An absent member stays too, as
    /// long as it would not be replaced. So a member changes places with the extra standby that has filled in during its host's reboot.
    fn may_stay_warm(&self, member: &MemberRecord) -> bool {
        let Self { cluster, observed, policy, .. } = *self;
        let is_expected_back = match observed.service_of(member.node) {
            NodeService::Open => {
                !self.is_reachable(member) && !evacuation::is_given_up(cluster, member, observed, policy)
            }
            NodeService::Cordoned => true,
            NodeService::Draining | NodeService::LockedOut => false,
        };
        cluster.lacks_extras() && (self.is_usable(member) || is_expected_back) && !cluster.is_moved(member.id)
    }

    /// How many more standbys must stay as full copies before `goes` may go. They count only in the sync set, unless the cluster is
    /// asynchronous.
    fn missing_copies(&self, config: &EpochConfig, goes: MemberId) -> usize {
        let counts = |member: &MemberRecord| {
            lease::is_asynchronous(self.cluster) || config.sync_set.members.contains(&member.current())
        };
        let works =
            |other: &MemberRecord| other.standing != Standing::Leaving && self.is_full_copy(other) && counts(other);
        let shortage = planned_stop::shortage(
            self.cluster,
            self.observed,
            (self.leader, goes),
            wanted_copies(self.cluster),
            &works,
        );
        shortage.map_or(0, |shortage| shortage.missing)
    }

    /// How far the cluster would fall short of the zones, regions or roles that its spec asks for, if member `goes` left and member `stays` did
    /// not.
    fn shortfall_without(&self, goes: &MemberRecord, stays: Option<&MemberRecord>) -> usize {
        let rest = || self.cluster.lasting_members().chain(stays).filter(|member| member.id != goes.id);
        zone_survival::shortfall(self.cluster, self.observed, rest())
            + self.cluster.roles_lacking(&mut rest().map(|member| member.id))
    }

    fn is_full_copy(&self, member: &MemberRecord) -> bool {
        self.is_usable(member)
            // A daemon that has just started may not know yet that its disk fails writes.
            && self.trusted_from.get(&member.id).is_some_and(|from| self.observed.now >= *from)
            && caught_up(self.primary, member.current())
            && (lease::is_asynchronous(self.cluster) || zone_survival::has_arrived(self.cluster, self.observed, self.primary, member))
    }

    /// Whether the new member of a move is the leader or a full copy, so that the old member is no longer needed.
    fn has_taken_over(&self, to: MemberId) -> bool {
        let held = self.cluster.members.get(&to);
        to == self.leader || held.is_some_and(|member| self.is_full_copy(member))
    }

    /// A sort key whose minimum is the member that should leave first: unreachable, then unhealthy, then not streaming, then outside
    /// the sync set. The highest member number breaks a tie.
    fn usefulness(&self, member: &MemberRecord) -> impl Ord + use<> {
        let counts = self.cluster.config().is_some_and(|config| config.sync_set.members.contains(&member.current()));
        let number = member.name.rsplit('-').next().and_then(|number| number.parse::<u32>().ok()).unwrap_or(0);
        (
            self.is_reachable(member),
            !self.unfit.contains(&member.id),
            // When the cluster shrinks, it prefers to keep a member with data that a forced failover gave up. That data remains on the node
            // either way, but the operator finds it more easily on a member.
            self.may_hold_given_up(member),
            streaming::is_streaming(self.cluster, self.observed, self.policy, self.primary, member),
            counts,
            !self.cluster.never_leads(member.id),
            Reverse((number, member.id)),
        )
    }

    fn may_hold_given_up(&self, member: &MemberRecord) -> bool {
        match self.observed.last(self.cluster, member.id) {
            Some(report) => self.cluster.holds_abandoned_data(report),
            None => self.cluster.has_abandoned_data_of(member.id),
        }
    }

    /// Updates since when each remaining standby has been unreachable or unhealthy.
    fn note_missed(&self, memory: &mut Memory) {
        let lost = |member: &&MemberRecord| !self.is_reachable(member) || self.unfit.contains(&member.id);
        let lost: BTreeSet<MemberId> = self.staying().filter(lost).map(|member| member.id).collect();
        memory.missed.retain(|member, _| lost.contains(member));
        for member in lost {
            memory.missed.entry(member).or_insert(self.observed.now);
        }
    }

    /// The standby that must leave instead of `stays`, because the rule for its host keeps it from taking over the role of `stays`.
    fn ruled_out_for(&self, stays: &MemberRecord) -> Option<&'a MemberRecord> {
        let cluster = self.cluster;
        let lacking = |goes: &MemberRecord| {
            let rest = cluster.lasting_members().chain([stays]).map(|member| member.id);
            cluster.roles_lacking(&mut rest.filter(|id| *id != goes.id))
        };
        let helps = |goes: &&MemberRecord| {
            lacking(goes) < lacking(stays)
                && self.shortfall_without(goes, Some(stays)) <= self.shortfall_without(stays, None)
                && !cluster.is_moved(goes.id)
                && !cluster.is_moved(stays.id)
        };
        self.staying().filter(helps).min_by_key(|member| self.usefulness(member))
    }

    /// Swaps roles if a leaving member cannot be removed because a remaining one has been lost, or never acknowledges: that member leaves,
    /// and the healthy one stays.
    fn swap_leaving_member(&self, memory: &Memory, plan: Plan) -> Plan {
        let stays = self.cluster.full_members().filter(|member| {
            member.standing == Standing::Leaving && self.is_usable(member) && streams(self.primary, member)
        });
        if let Some((stays, goes)) = stays.clone().find_map(|stays| Some((stays, self.ruled_out_for(stays)?))) {
            return Plan::change(ClusterChange::MarkLeaving { member: goes.id, instead_of: Some(stays.id) });
        }
        let Some(stays) = stays.max_by_key(|member| self.usefulness(member)) else { return plan };
        let shortfall = self.shortfall_without(stays, None);
        let from = |member: &MemberRecord| {
            let since =
                memory.missed.get(&member.id).filter(|_| self.shortfall_without(member, Some(stays)) <= shortfall)?;
            Some((*since).max(self.observed.since) + self.policy.shrink_after)
        };
        let goes = self.staying().filter(|member| from(member).is_some_and(|from| self.observed.now >= from));
        if let Some(goes) = goes.min_by_key(|member| self.usefulness(member)) {
            return Plan::change(ClusterChange::MarkLeaving { member: goes.id, instead_of: Some(stays.id) });
        }
        self.staying().filter_map(from).min().map_or(plan.clone(), |from| plan.until(from))
    }
}

/// Why a leaving member cannot be removed yet.
fn waits_for(view: &Members<'_>, config: &EpochConfig, member: &MemberRecord) -> Option<String> {
    let cluster = view.cluster;
    if config.target.is_some() || config.sync_set.members.iter().any(|incarnation| incarnation.member == member.id) {
        return Some("it counts in the sync set until enough others do and Postgres goes by that".into());
    }
    // Removing a member waits for a pending switch between synchronous and asynchronous commits, unless the spec asks for one member. Such
    // a cluster is neither.
    if cluster.spec.members > 1 && config.asynchronous != cluster.spec.is_asynchronous() {
        return Some("the number of synchronous standbys is being changed first".into());
    }
    if let Some(moving) = cluster.moves().find(|moving| moving.member == member.id)
        && !view.has_taken_over(moving.to)
    {
        let name = cluster.members.get(&moving.to).map_or("?", |member| member.name.as_str());
        return Some(format!(
            "{name}, which takes its place, must have been well for a while, count, and have caught up"
        ));
    }
    // Enough healthy standbys that stay in the cluster must have all commits.
    let wanted = wanted_copies(cluster);
    let others = wanted - view.missing_copies(config, member.id);
    if others < wanted {
        return Some(format!(
            "{wanted} of those that stay must have been well for a while, stream and have caught up, and {others} are"
        ));
    }
    if cluster.departed.len() >= DEPARTED_MAX {
        return Some(
            "the volumes of departed members are waiting for their nodes; bring those nodes back or remove them".into(),
        );
    }
    None
}

#[cfg(test)]
mod tests;
