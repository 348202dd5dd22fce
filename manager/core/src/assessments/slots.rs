//! Findings about replication slots: too much retained WAL, lost WAL, and logical slots that would not survive a failover.
//! They cause no repair. A standby is rebuilt only if its WAL is gone, and users drop their own slots.

use crate::memory::StartedAgain;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::backups::SLOT_PREFIX;
use pgstead_types::majors;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::slots::{SlotKind, SlotSeen, SlotsSeen, can_copy_slots};
use pgstead_types::{Bytes, Finding, FindingCode, MemberId};

/// A slot gets a warning at this percentage of its WAL budget. If the budget fills in a day, that leaves several hours to react.
const NEAR_PERCENT: u64 = 70;

/// A slot gets a warning when it blocks vacuum for this many transactions: hours on a busy cluster, and far from wraparound.
const XMIN_AGE_WARNING: u32 = 10_000_000;

/// All findings about the replication slots of the leader and its standbys.
pub(crate) fn findings(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> Vec<Finding> {
    let report = observed.fresh(cluster, leader, policy);
    let Some(seen) = report.filter(|report| report.as_primary().is_some()).and_then(|report| report.slots.as_ref())
    else {
        return Vec::new();
    };
    let about = |slot: &SlotSeen| {
        // The leader's node reports on the archive.
        if slot.name == pgstead_types::spec::archive::SLOT {
            return Vec::new();
        }
        if slot.lost {
            return vec![lost_finding(cluster, seen, slot)];
        }
        let kept = budget_finding(cluster, seen, slot)
            .into_iter()
            .chain(xmin_finding(cluster, slot))
            .chain(ahead_finding(slot));
        kept.chain(failover_finding(cluster, observed, policy, leader, slot)).collect()
    };
    let on_leader = |finding: Finding| finding.on_cluster(cluster.id).on_member(leader);
    let of_slots = seen.slots.iter().flat_map(about).chain(limit_findings(cluster, observed, policy, seen, leader));
    let of_members =
        cluster.members.values().flat_map(|member| member_findings(cluster, observed, policy, seen, leader, member));
    of_slots.map(on_leader).chain(of_members).collect()
}

/// Warns when users' slots or consumers come close to using up the slots and WAL senders that members need.
fn limit_findings(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    seen: &SlotsSeen,
    leader: MemberId,
) -> Vec<Finding> {
    let others = u32::try_from(cluster.members.len().saturating_sub(1)).unwrap_or(u32::MAX);
    let members =
        u32::try_from(seen.slots.iter().filter(|slot| slot.member_incarnation().is_some()).count()).unwrap_or(0);
    let users = seen.total.saturating_sub(members);
    let mut findings = Vec::new();
    if let Some(max) = seen.slots_max.map(|max| max.saturating_sub(others)).filter(|max| users >= max / 4 * 3) {
        let text = format!(
            "users have {users} replication slots on the leader, and the limit is {max}, not counting members' \
             slots. At the limit no slot can be created, and a member without a slot does not stream; drop unneeded \
             slots"
        );
        findings.push(if users >= max {
            Finding::error(FindingCode::SlotsFull, text)
        } else {
            Finding::warning(FindingCode::ManySlots, text)
        });
    }
    let primary = observed.fresh(cluster, leader, policy).and_then(|report| report.as_primary());
    let senders = primary.map_or(0, |primary| primary.senders.iter().filter(|s| s.incarnation.is_none()).count());
    let senders = u32::try_from(senders).unwrap_or(u32::MAX);
    // Each standby needs two WAL senders: one to stream, and one for a base backup.
    let left = seen.senders_max.map(|max| max.saturating_sub(others * 2));
    if let Some(max) = left.filter(|max| senders >= max / 4 * 3 && senders > 1) {
        let text = format!(
            "{senders} consumers stream from the leader, and the limit is {max}, not counting members \
             (max_wal_senders). More would lock members out; run fewer consumers at once"
        );
        findings.push(Finding::warning(FindingCode::ManySenders, text));
    }
    findings
}

/// The findings about one member: slots that only this standby has, and a restart that logical replication still needs.
fn member_findings(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leading: &SlotsSeen,
    leader: MemberId,
    member: &MemberRecord,
) -> Vec<Finding> {
    let Some(seen) = observed.fresh(cluster, member.id, policy).and_then(|report| report.slots.as_ref()) else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    if cluster.spec.logical_replication && seen.logical == Some(false) {
        let text = format!(
            "{} was started before logical_replication was enabled and still runs without it. After every member \
             has restarted, logical slots can be created and survive a leader change; pgstead cluster restart {} \
             restarts them one by one",
            member.name, cluster.spec.name
        );
        findings.push(Finding::warning(FindingCode::RestartNeeded, text));
    }
    let has_it =
        |slot: &SlotSeen| leading.slots.iter().any(|other| other.name == slot.name && other.failover && !other.lost);
    // The leader's report may list only some of its slots. An unlisted slot may still exist.
    let all_listed = leading.slots.len() >= usize::try_from(leading.total).unwrap_or(usize::MAX);
    let own = seen.slots.iter().filter(|slot| member.id != leader && slot.is_standbys_own() && !slot.active);
    for slot in own.filter(|slot| !slot.failover || (all_listed && !has_it(slot))) {
        let what = describe(slot);
        let advice = match majors::SLOT_SYNC.is_in(cluster.postgres_major) {
            true => {
                format!("switch over to {0} if its consumer still needs it, or drop it on {0}", member.name)
            }
            // Before Postgres 17, a switchover would drop this slot, because the leader may have removed rows that it needs.
            false => format!("its consumer must start over; drop it on {}", member.name),
        };
        let text = format!(
            "{0} has {what} of its own, and the leader has no copy. The slot is left over from when {0} led, or was \
             created there, and it retains WAL and dead rows; {advice}",
            member.name
        );
        findings.push(Finding::warning(FindingCode::SlotLeftBehind, text));
    }
    findings
        .into_iter()
        .map(|finding| finding.on_cluster(cluster.id).on_member(member.id).on_node(member.node))
        .collect()
}

/// Warns of a slot that has kept vacuum from removing dead rows for a long time. This bloats tables on every member.
fn xmin_finding(cluster: &ClusterRecord, slot: &SlotSeen) -> Option<Finding> {
    // The age is rounded down, so that the finding's text does not change with every report.
    let age = slot.rows_age.filter(|age| *age >= XMIN_AGE_WARNING)? / XMIN_AGE_WARNING * XMIN_AGE_WARNING;
    let whose = match slot.member_incarnation().and_then(|incarnation| cluster.members.get(&incarnation.member)) {
        Some(member) => format!("the slot of {}", member.name),
        None => describe(slot),
    };
    let text = format!(
        "{whose} retains rows that were deleted over {age} transactions ago: tables bloat until its consumer goes \
         on reading or the slot is dropped"
    );
    Some(Finding::warning(FindingCode::SlotKeepsRows, text))
}

/// The finding for a logical slot that would not survive a failover, because at least one standby has no usable copy.
fn failover_finding(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
    slot: &SlotSeen,
) -> Option<Finding> {
    if slot.kind != SlotKind::Logical || slot.temporary || cluster.members.len() < 2 {
        return None;
    }
    let what = describe(slot);
    let by_postgres = majors::SLOT_SYNC.is_in(cluster.postgres_major);
    if !slot.failover && by_postgres {
        let text = format!(
            "{what} will not be there after a change of leader: it was made without failover => true; make it so \
             (ALTER_REPLICATION_SLOT, or ALTER SUBSCRIPTION … SET (failover)), or its consumer must start over then"
        );
        return Some(Finding::warning(FindingCode::SlotNotKept, text));
    }
    let lacking = cluster
        .members
        .values()
        .filter(|member| member.id != leader && !has_copy(cluster, observed, policy, member.id, slot));
    let named = |member: &MemberRecord| match cluster.relay_of(member.id).and_then(|relay| cluster.members.get(&relay))
    {
        Some(relay) => format!("{} (replicating from {}, from which no slots can be copied)", member.name, relay.name),
        None => member.name.clone(),
    };
    let began = |member: &MemberRecord| by_postgres || has_incomplete(cluster, observed, policy, member.id, &slot.name);
    let needs = |id: MemberId| if by_postgres { None } else { minor_needed(cluster, observed, policy, id) };
    let of_leader = needs(leader);
    let (too_old, lacking): (Vec<_>, Vec<_>) =
        lacking.partition(|member| of_leader.is_some() || needs(member.id).is_some());
    let (begun, none): (Vec<_>, Vec<_>) = lacking.into_iter().partition(|member| began(member));
    let names = |members: Vec<&MemberRecord>| members.into_iter().map(named).collect::<Vec<_>>().join(", ");
    let mut text = match begun.is_empty() {
        true => String::new(),
        false => format!(
            "{what} is not complete on {} yet: if that member led now, its consumer would have to start over; a copy is complete once \
             the consumer has moved the slot past where the copy began",
            names(begun)
        ),
    };
    if !none.is_empty() {
        let separator = if text.is_empty() { "" } else { ". " };
        text.push_str(&format!(
            "{separator}{what} is not on {}: if that member led now, its consumer would have to start over; on Postgres {} copies are made \
             when a standby starts: pgstead cluster restart {}",
            names(none),
            cluster.postgres_major,
            cluster.spec.name
        ));
    }
    let needed = too_old.iter().find_map(|member| needs(member.id)).or(of_leader);
    if let Some(needed) = needed {
        let separator = if text.is_empty() { "" } else { ". " };
        text.push_str(&format!(
            "{separator}{what} cannot be copied to {}: if that member led now, its consumer would have to begin \
             anew. Earlier minor versions advance slot copies too far. Install Postgres {needed} or later on the \
             hosts of the leader and that member, then run pgstead cluster restart {}",
            names(too_old),
            cluster.spec.name
        ));
    }
    (!text.is_empty()).then(|| Finding::info(FindingCode::SlotNotCopied, text))
}

/// The minor version of Postgres that copying logical slots needs, if the member runs an older one.
fn minor_needed(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: MemberId) -> Option<String> {
    let slots = observed.fresh(cluster, member, policy).and_then(|report| report.slots.as_ref());
    can_copy_slots(slots?.version?).err()
}

/// Whether the member has an incomplete copy of the logical slot. A promotion would drop that copy.
fn has_incomplete(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: MemberId, name: &str) -> bool {
    let slots = observed.fresh(cluster, member, policy).and_then(|report| report.slots.as_ref());
    slots.is_some_and(|seen| seen.slots.iter().any(|copy| copy.name == name && copy.synced && copy.temporary))
}

/// Whether a restart should delay its switchover to `member`, because a copy of a logical slot will soon be complete there.
pub(crate) fn waits_for_copies(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
    member: MemberId,
) -> bool {
    let of = |member: MemberId| observed.fresh(cluster, member, policy).and_then(|report| report.slots.as_ref());
    // A rolling restart waits for lists of slots that were read under the current revision. An older list may lack a logical slot that was
    // created just before the restart.
    let is_old = |seen: &SlotsSeen| seen.logical == Some(true) && (1..cluster.revision).contains(&seen.revision);
    if of(leader).is_some_and(is_old) || of(member).is_some_and(is_old) {
        return true;
    }
    let looked = of(member).is_some();
    // Before Postgres 17, slots are copied when a standby starts. From 17 on, they are copied continuously.
    let comes = |slot: &SlotSeen| match majors::SLOT_SYNC.is_in(cluster.postgres_major) {
        true => cluster.relay_of(member).is_none() && !has_copy(cluster, observed, policy, member, slot),
        false => has_incomplete(cluster, observed, policy, member, &slot.name),
    };
    failover_slots(of(leader)).any(|slot| !looked || comes(slot))
}

/// The leader's logical slots that are meant to survive a failover.
fn failover_slots(seen: Option<&SlotsSeen>) -> impl Iterator<Item = &SlotSeen> {
    let is_kept = |slot: &&SlotSeen| slot.kind == SlotKind::Logical && slot.failover && !slot.lost && !slot.temporary;
    seen.into_iter().flat_map(|seen| &seen.slots).filter(is_kept)
}

/// Whether restarting `member` again would copy a logical slot that it lacks. This is allowed once per cluster restart, so that
/// a user who keeps creating slots cannot prolong the restart forever.
pub(crate) fn needs_restart_to_copy(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    again: &mut Option<StartedAgain>,
    leader: MemberId,
    member: &MemberRecord,
) -> bool {
    let Some(restart) = cluster.restart.as_ref().map(|restart| restart.operation) else { return false };
    let of = |member: MemberId| observed.fresh(cluster, member, policy).and_then(|report| report.slots.as_ref());
    let can_copy = |seen: &SlotsSeen| seen.version.is_some_and(|version| can_copy_slots(version).is_ok());
    let (Some(leading), Some(own)) = (of(leader), of(member.id)) else { return false };
    let copies = !majors::SLOT_SYNC.is_in(cluster.postgres_major) && cluster.relay_of(member.id).is_none();
    let lacks = |slot: &SlotSeen| own.slots.iter().all(|copy| copy.name != slot.name);
    if !copies || !can_copy(leading) || !can_copy(own) || !failover_slots(Some(leading)).any(lacks) {
        return false;
    }
    let now = StartedAgain { restart, restarts: member.restarts };
    *again.insert(again.filter(|held| held.restart == restart).unwrap_or(now)) == now
}

fn ahead_finding(slot: &SlotSeen) -> Option<Finding> {
    let text = format!(
        "the consumer of {} was sent changes that this leader does not have. They were lost in a leader change \
         before any standby had them, and were never acknowledged. The consumer must start over with another slot; \
         drop this one",
        describe(slot)
    );
    (slot.kind == SlotKind::Logical && slot.ahead).then(|| Finding::error(FindingCode::ConsumerAhead, text))
}

/// Whether the member has a usable copy of the logical slot. A cascaded standby has none: slots are copied only from the leader.
fn has_copy(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: MemberId, slot: &SlotSeen) -> bool {
    let slots = observed.fresh(cluster, member, policy).and_then(|report| report.slots.as_ref());
    let copied = slots.is_some_and(|seen| seen.slots.iter().any(|copy| copy.name == slot.name && copy.is_ready_copy()));
    copied && cluster.relay_of(member).is_none()
}

/// Warns of logical slots in `now` that no report of the leader lists yet, so that it is unknown whether standbys have copies.
pub fn slots_just_made(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    now: &[String],
) -> Option<Finding> {
    let leader = cluster.leadership.leader()?;
    let seen = observed.fresh(cluster, leader, policy).and_then(|report| report.slots.as_ref());
    let is_known = |name: &&String| seen.is_some_and(|seen| seen.slots.iter().any(|slot| slot.name == **name));
    let made: Vec<&str> = now.iter().filter(|name| !is_known(name)).map(String::as_str).collect();
    (!made.is_empty()).then(|| {
        let text = format!(
            "the logical slots {} were just created, and it is not yet known whether they have been copied; try \
             again in a few seconds",
            made.join(", ")
        );
        Finding::warning(FindingCode::SlotsJustMade, text).on_cluster(cluster.id).on_member(leader)
    })
}

/// The names of the leader's failover slots that would be lost if `member` were promoted now.
pub(crate) fn lacking(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: MemberId) -> Vec<String> {
    let leader = cluster.leadership.leader().and_then(|leader| observed.fresh(cluster, leader, policy));
    let slots = leader.and_then(|report| report.slots.as_ref()).map(|seen| seen.slots.iter());
    let survives = |slot: &&SlotSeen| slot.kind == SlotKind::Logical && slot.failover && !slot.temporary && !slot.lost;
    let lacking =
        slots.into_iter().flatten().filter(survives).filter(|slot| !has_copy(cluster, observed, policy, member, slot));
    lacking.map(|slot| slot.name.clone()).collect()
}

fn percent(slot: &SlotSeen, budget: Bytes) -> Option<u64> {
    Some(u64::try_from(u128::from(slot.retained?.0) * 100 / u128::from(budget.0.max(1))).unwrap_or(u64::MAX))
}

fn budget_finding(cluster: &ClusterRecord, seen: &SlotsSeen, slot: &SlotSeen) -> Option<Finding> {
    let budget = seen.budget?;
    // The percentage is rounded down to tens, so that the finding's text does not change with every report.
    let percent =
        percent(slot, budget).filter(|_| budget.0 > 0).filter(|percent| *percent >= NEAR_PERCENT)?.min(100) / 10 * 10;
    let (whose, outcome) =
        match slot.member_incarnation().and_then(|incarnation| cluster.members.get(&incarnation.member)) {
            Some(member) => {
                (format!("the slot of {}", member.name), format!("{0} is rebuilt; bring {0} back", member.name))
            }
            None if slot.name.starts_with(SLOT_PREFIX) => (
                "the slot of a backup repository".to_string(),
                "the backups will have a gap; bring the repository back".to_string(),
            ),
            None => (
                describe(slot),
                "its consumer must start over; resume the consumer, or drop the slot if it is not needed".to_string(),
            ),
        };
    let used = if slot.active { "" } else { ", which no client streams from now," };
    let first = seen.slots.iter().filter(|other| !other.lost).max_by_key(|other| other.retained);
    let order = if first.is_some_and(|first| first.name == slot.name) { " It would be lost first." } else { "" };
    let text = format!(
        "{whose}{used} keeps over {percent} % of the {budget} of WAL that a slot may keep on the leader \
         (slot_wal_budget). Beyond that limit its WAL is removed and {outcome}, or raise slot_wal_budget if the \
         disk has space.{order}"
    );
    Some(Finding::warning(FindingCode::SlotNearBudget, text))
}

fn lost_finding(cluster: &ClusterRecord, seen: &SlotsSeen, slot: &SlotSeen) -> Finding {
    let budget =
        seen.budget.map_or_else(String::new, |budget| format!(" A slot may keep {budget} of WAL (slot_wal_budget)."));
    let text = match slot.member_incarnation().and_then(|incarnation| cluster.members.get(&incarnation.member)) {
        Some(member) => format!(
            "the slot of {} has lost WAL that it needs: the slot is recreated, and {0} is rebuilt if it lacks that \
             WAL.{budget}",
            member.name
        ),
        None if slot.name.starts_with(SLOT_PREFIX) => {
            format!("the slot of a backup repository has lost WAL; it is created again automatically.{budget}")
        }
        None => format!(
            "{} has lost WAL or rows that it needs and cannot be used any more: its consumer must create a new slot \
             and copy its data again; then drop this slot.{budget}",
            describe(slot)
        ),
    };
    Finding::error(FindingCode::SlotLost, text)
}

fn describe(slot: &SlotSeen) -> String {
    match (slot.kind, &slot.database) {
        (SlotKind::Logical, Some(database)) => format!("the logical slot {} of database {database}", slot.name),
        (SlotKind::Logical, None) => format!("the logical slot {}", slot.name),
        (SlotKind::Physical, _) => format!("the physical slot {}", slot.name),
    }
}

#[cfg(test)]
mod tests;
