//! Chooses the next member that must leave its region for `members_in`. Standbys move one at a time, and the leader hands over last.

use super::memory::{RegionMemory, RegionPlan, RegionStep};
use super::return_home::obstacle_to_leading;
use crate::assessments::evacuation::obstacle_to_leaving;
use crate::assessments::health;
use crate::assessments::home_regions::{is_outside, misplaced, preference, region_of};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::spec::{MembersIn, members_in_as_text};
use pgstead_types::{Finding, FindingCode};

pub(super) fn plan(
    record: &Record,
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &RegionMemory,
    leader: &MemberRecord,
) -> RegionPlan {
    let misplaced = misplaced(cluster, observed);
    if misplaced.is_empty() {
        return RegionPlan::default();
    }
    let standbys = || cluster.lasting_members().filter(|member| member.id != leader.id);
    let mut movable: Vec<&MemberRecord> = standbys().filter(|member| misplaced.contains(&member.id)).collect();
    movable.retain(|member| obstacle_to_leaving(cluster, member, observed, policy).is_none());
    movable.sort_by_key(|member| {
        (!is_outside(cluster, observed, member), health::is_healthy(cluster, observed, policy, member.id))
    });
    let mut steps: Vec<RegionStep> = movable.iter().map(|member| RegionStep::Move(member.id)).collect();
    let mut blocked = None;
    if is_outside(cluster, observed, leader) && cluster.moving.is_none() && cluster.switchover.is_none() {
        let mut inside: Vec<&MemberRecord> =
            standbys().filter(|member| !is_outside(cluster, observed, member)).collect();
        inside.sort_by_key(|member| preference(cluster, observed, member));
        let obstacle = |member: &MemberRecord| obstacle_to_leading(record, cluster, observed, policy, member);
        match inside.iter().find(|member| obstacle(member).is_none()) {
            Some(target) => steps.push(RegionStep::HandOver(target.id)),
            None => blocked = inside.first().and_then(|member| obstacle(member)),
        }
    }
    let step = steps.iter().copied().find(|step| memory.may_try(*step, observed.now));
    let counts = format!(
        "the members are in {}, but members_in is {}",
        present(cluster, observed),
        cluster.spec.members_in_as_text()
    );
    let refused = steps.iter().find_map(|step| Some((*step, memory.refusal(*step)?)));
    let finding = match (refused, blocked) {
        (Some((RegionStep::Move(member), why)), _) => {
            let name = cluster.members.get(&member).map_or("?", |member| member.name.as_str());
            Finding::warning(FindingCode::MembersNotMoved, format!("{counts}. {name} cannot move: {why}"))
        }
        (Some((_, why)), _) => Finding::warning(
            FindingCode::MembersNotMoved,
            format!("{counts}. The leader {} cannot hand over: {why}", leader.name),
        ),
        (None, Some(why)) if steps.is_empty() => Finding::info(
            FindingCode::MembersNotMoved,
            format!("{counts}. The leader {} waits to hand over: {why}", leader.name),
        ),
        (None, _) => Finding::info(FindingCode::MembersMisplaced, format!("{counts}. They move one at a time")),
    };
    RegionPlan { step, findings: vec![finding] }
}

/// The number of members in each region, in the form of `members_in`.
fn present(cluster: &ClusterRecord, observed: &Observed) -> String {
    let mut counts = MembersIn::new();
    for member in cluster.full_members() {
        let count = counts.entry(region_of(observed, member).to_string()).or_default();
        *count = count.saturating_add(1);
    }
    members_in_as_text(&counts)
}
