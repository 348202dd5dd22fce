//! More members than the spec asks for: which of them leaves, and when it is a member no more. New ones need nothing of this:
//! they are recorded with the spec, are copied like any other standby, and count once they have caught up.
//!
//! A member leaves in three recorded steps, and each is safe to stop after: it is marked; it leaves the sync set in place, like
//! any that must, while enough others stream; and then, when no election asks for it and no WAL sender counts it, it is removed.

use super::deletion::leaves_volume;
use super::moving;
use crate::Connection;
use crate::judged::proven::{may_leave_from, proven_from};
use crate::judged::rebuild::why_rebuild;
use crate::judged::streaming::{caught_up, streams};
use crate::judged::{health, lease, streaming, survival};
use crate::memory::Memory;
use crate::observed::{NodeSeen, Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, DEPARTED_MAX, EpochConfig, MemberRecord, SAFEGUARDS, Standing,
};
use pgstead_types::report::{DataSeen, PostgresSeen, PrimarySeen};
use pgstead_types::size::VolumeSize;
use pgstead_types::{Bytes, Finding, MemberId, SnapshotId, Tick};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// As many as asked for, and each new one streams.
pub(crate) fn are_as_asked(cluster: &ClusterRecord, primary: &PrimarySeen) -> bool {
    cluster.members.len() == usize::from(cluster.spec.members)
        && cluster.members.values().all(|member| match member.standing {
            Standing::Settled => true,
            Standing::Joining => streams(primary, member) || cluster.leadership.leader() == Some(member.id),
            Standing::Leaving => false,
        })
}

/// Nobody's volume was last seen to hold less than was asked for. Where volumes have no size, nothing was asked for.
pub(crate) fn volumes_are_as_asked(cluster: &ClusterRecord, observed: &Observed) -> bool {
    let (data, wal) = (cluster.spec.volume_size, cluster.spec.wal_volume_size);
    if data.is_none() && wal.is_none() {
        return true;
    }
    let holds =
        |size: Option<Bytes>, asked: Option<VolumeSize>| size.zip(asked).is_none_or(|(size, asked)| size >= asked.0);
    // One whose node is away grows when that is back; nobody waits for it.
    let here = cluster.members.values().filter_map(|member| {
        let node = observed.nodes.get(&member.node).filter(|node| node.connection == Connection::Open)?;
        Some(node.report.members.iter().find(|report| report.member == member.id))
    });
    here.into_iter()
        .all(|report| report.is_some_and(|seen| holds(seen.volume_size, data) && holds(seen.wal_volume_size, wal)))
}

/// The next step of members that are too many, under a confirmed leader and with nothing else to do.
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
    let world = Members::of(cluster, observed, policy, memory, primary, leader);
    world.note_missed(memory);
    let moves = moving::look(cluster, observed, policy, memory, primary, leader);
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
        return moves.plan.with(Finding::warning("member_leaving", text).on_cluster(cluster.id));
    };
    if observed.now < from {
        let text = "there are too many members; none leaves before the leader has been seen well for a while";
        return moves.plan.with(Finding::info("member_leaving", text).on_cluster(cluster.id)).until(from);
    }
    // Who is here is not known for a moment; it decides who is of use.
    let unsure = cluster.members.values().filter_map(|member| match observed.presence(member.node, policy) {
        Presence::Doubtful { until } => Some(until),
        Presence::Fresh | Presence::Gone | Presence::Silent { .. } => None,
    });
    if let Some(until) = unsure.min() {
        return moves.plan.until(until);
    }
    let marked = || cluster.members.values().filter(|member| member.standing == Standing::Leaving);
    if marked().count() < too_many {
        let moved = world.staying().find(|member| moves.ready.contains(&member.id));
        let free = world.staying().filter(|member| !moves.waiting.contains(&member.id));
        let next =
            moved.or_else(|| free.min_by_key(|member| (world.shortfall_without(member, None), world.use_of(member))));
        return next.map_or(moves.plan, |member| {
            Plan::change(ClusterChange::MarkLeaving { member: member.id, instead_of: None })
        });
    }
    let mut plan = moves.plan;
    let next = world.staying().filter_map(|member| world.proven_from.get(&member.id)).filter(|at| **at > observed.now);
    if let Some(at) = next.min() {
        plan = plan.until(*at);
    }
    for member in marked() {
        match waits_for(&world, config, member) {
            None => {
                let lost = !world.is_here(member);
                return Plan::change(ClusterChange::RemoveMember { member: member.id, lost });
            }
            Some(why) => {
                let text = format!("{} is leaving the cluster: {why}", member.name);
                plan = plan.with(Finding::info("member_leaving", text).on_cluster(cluster.id).on_member(member.id));
            }
        }
    }
    world.another_leaves(memory, plan)
}

/// A member that has left, whose node is here: what it has may go once a leader that has been well for a while, and as many
/// others as count, have it all in good order.
pub(crate) fn release(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
) -> Option<ClusterChange> {
    let config = cluster.config().filter(|_| cluster.is_confirmed())?;
    let leader = config.leader.member;
    let primary = observed.fresh(cluster, leader, policy)?.as_primary()?;
    if may_leave_from(cluster, observed, policy, memory).is_none_or(|from| observed.now < from) {
        return None;
    }
    let world = Members::of(cluster, observed, policy, memory, primary, leader);
    if world.sound_copies(config) < wanted_copies(cluster) {
        return None;
    }
    cluster.departed.values().find_map(|departed| {
        let report = observed.fresh(cluster, departed.member.id, policy)?;
        if leaves_volume(departed, report) {
            return None;
        }
        // Only what can go at once. Whatever it would wait for may last longer than what is known now.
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

/// The snapshots on a member's volume. Empty while a node runs an older build, which would not record the event that names them.
fn snapshots_of(member: &MemberRecord, observed: &Observed) -> Vec<SnapshotId> {
    let is_older = |seen: &NodeSeen| seen.connection == Connection::Open && seen.report.record_form < SAFEGUARDS;
    if observed.nodes.values().any(is_older) {
        return Vec::new();
    }
    let storage = observed.nodes.get(&member.node).and_then(|seen| seen.report.storage.as_ref());
    let all = storage.into_iter().flat_map(|storage| &storage.snapshots);
    all.filter(|snapshot| snapshot.volume == member.volume).map(|snapshot| snapshot.id).collect()
}

/// So many beside the leader must have everything before a member is dispensable.
fn wanted_copies(cluster: &ClusterRecord) -> usize {
    usize::from(cluster.spec.needed().max(u8::from(cluster.spec.members > 1)))
}

/// The members as they are seen, to say who is of use.
struct Members<'a> {
    cluster: &'a ClusterRecord,
    observed: &'a Observed,
    policy: &'a Policy,
    primary: &'a PrimarySeen,
    leader: MemberId,
    unfit: BTreeSet<MemberId>,
    /// Since when, as far as they are well, members will have been seen so for a while.
    proven_from: BTreeMap<MemberId, Tick>,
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
        let from = |member: &MemberId| Some((*member, proven_from(cluster, observed, policy, memory, *member)?));
        let proven_from = cluster.members.keys().filter_map(from).collect();
        Self { cluster, observed, policy, primary, leader, unfit: health::unfit(cluster, observed), proven_from }
    }

    /// Those who may be marked: who is to stay, without the leader.
    fn staying(&self) -> impl Iterator<Item = &'a MemberRecord> {
        let leader = self.leader;
        let stays = move |member: &&MemberRecord| member.id != leader && member.standing != Standing::Leaving;
        self.cluster.members.values().filter(stays)
    }

    fn is_here(&self, member: &MemberRecord) -> bool {
        self.observed.fresh(self.cluster, member.id, self.policy).is_some()
    }

    /// It is here and well, with data that it can go on with.
    fn is_sound(&self, member: &MemberRecord) -> bool {
        health::is_well(self.cluster, self.observed, self.policy, member.id)
            && why_rebuild(self.cluster, self.observed, self.policy, member).is_none()
    }

    /// How many of those that stay, without the leader, have been well for a while, have it all, and count where that is asked for.
    fn sound_copies(&self, config: &EpochConfig) -> usize {
        let counts = |member: &MemberRecord| {
            lease::is_asynchronous(self.cluster) || config.sync_set.members.contains(&member.current())
        };
        self.staying().filter(|other| self.has_it_all(other) && counts(other)).count()
    }

    /// How far the members would be from the spread that the spec asks for, if `goes` left and `stays` did not.
    fn shortfall_without(&self, goes: &MemberRecord, stays: Option<&MemberRecord>) -> usize {
        let rest = self.cluster.lasting_members().chain(stays).filter(|member| member.id != goes.id);
        survival::shortfall(self.cluster, self.observed, rest)
    }

    fn has_it_all(&self, member: &MemberRecord) -> bool {
        self.is_sound(member)
            // A daemon that has just begun does not know yet that a disk takes no writes.
            && self.proven_from.get(&member.id).is_some_and(|from| self.observed.now >= *from)
            && caught_up(self.primary, member.current())
            && (lease::is_asynchronous(self.cluster) || survival::has_arrived(self.cluster, self.observed, self.primary, member))
    }

    /// Whether the one that takes the place of another could be lost for no less than that one could.
    fn has_taken_over(&self, to: MemberId) -> bool {
        let held = self.cluster.members.get(&to);
        to == self.leader || held.is_some_and(|member| self.has_it_all(member))
    }

    /// The least is of least use: away, or not well; then one that does not stream, from the leader or from the standby that
    /// feeds it, or does not count; of equals the one that was numbered last.
    fn use_of(&self, member: &MemberRecord) -> impl Ord + use<> {
        let counts = self.cluster.config().is_some_and(|config| config.sync_set.members.contains(&member.current()));
        let number = member.name.rsplit('-').next().and_then(|number| number.parse::<u32>().ok()).unwrap_or(0);
        (
            self.is_here(member),
            !self.unfit.contains(&member.id),
            // Data that was given up stays on its node, and is easier to find on one that is a member.
            self.may_hold_given_up(member),
            streaming::is_fed(self.cluster, self.observed, self.policy, self.primary, member),
            counts,
            Reverse((number, member.id)),
        )
    }

    fn may_hold_given_up(&self, member: &MemberRecord) -> bool {
        match self.observed.last(self.cluster, member.id) {
            Some(report) => self.cluster.holds_abandoned_data(report),
            None => self.cluster.has_abandoned_data_of(member.id),
        }
    }

    /// Since when those that are to stay are away or not well.
    fn note_missed(&self, memory: &mut Memory) {
        let lost = |member: &&MemberRecord| !self.is_here(member) || self.unfit.contains(&member.id);
        let lost: BTreeSet<MemberId> = self.staying().filter(lost).map(|member| member.id).collect();
        memory.missed.retain(|member, _| lost.contains(member));
        for member in lost {
            memory.missed.entry(member).or_insert(self.observed.now);
        }
    }

    /// Those that are to go cannot, and one that was to stay has been lost: then that one goes, and one of them stays.
    fn another_leaves(&self, memory: &Memory, plan: Plan) -> Plan {
        let stays = self.cluster.members.values().filter(|member| {
            member.standing == Standing::Leaving && self.is_sound(member) && streams(self.primary, member)
        });
        let Some(stays) = stays.max_by_key(|member| self.use_of(member)) else { return plan };
        let shortfall = self.shortfall_without(stays, None);
        let from = |member: &MemberRecord| {
            let since =
                memory.missed.get(&member.id).filter(|_| self.shortfall_without(member, Some(stays)) <= shortfall)?;
            Some((*since).max(self.observed.since) + self.policy.shrink_after)
        };
        let goes = self.staying().filter(|member| from(member).is_some_and(|from| self.observed.now >= from));
        if let Some(goes) = goes.min_by_key(|member| self.use_of(member)) {
            return Plan::change(ClusterChange::MarkLeaving { member: goes.id, instead_of: Some(stays.id) });
        }
        self.staying().filter_map(from).min().map_or(plan.clone(), |from| plan.until(from))
    }
}

/// Why a leaving member cannot be removed yet.
fn waits_for(world: &Members<'_>, config: &EpochConfig, member: &MemberRecord) -> Option<String> {
    let cluster = world.cluster;
    if config.target.is_some() || config.sync_set.members.iter().any(|life| life.member == member.id) {
        return Some("it counts in the sync set until enough others do and Postgres goes by that".into());
    }
    // With one member there is no such kind, and nothing to change.
    if cluster.spec.members > 1 && config.asynchronous != cluster.spec.is_asynchronous() {
        return Some("the number of synchronous standbys is being changed first".into());
    }
    if let Some(moving) = cluster.moves().find(|moving| moving.member == member.id)
        && !world.has_taken_over(moving.to)
    {
        let name = cluster.members.get(&moving.to).map_or("?", |member| member.name.as_str());
        return Some(format!(
            "{name}, which takes its place, must have been well for a while, count, and have caught up"
        ));
    }
    // Somebody else has it all, in good order, and goes on having it.
    let (wanted, others) = (wanted_copies(cluster), world.sound_copies(config));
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
