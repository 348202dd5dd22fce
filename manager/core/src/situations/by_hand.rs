//! Carries out an operator's restart, stop, start or rebuild of one member (`docs/decisions/0139-one-member-by-hand.md`).
//!
//! A leader hands over first. For a stop or a rebuild the member then leaves the sync set. A rebuild holds it down, and lets its node delete
//! the volume while the others provably have the data. From there on it is a member that has lost its data, and is copied like one.
//! The same hold lets a member's node turn checksums on (`docs/decisions/0145-data-as-it-comes.md`).

use super::switchover_check::{Overrule, check_switchover};
use crate::assessments::by_hand::Spared;
use crate::assessments::needed_leader::is_starting;
use crate::assessments::pause::resume_hint;
use crate::assessments::planned_stop::{awaited_standby, is_expected, shortage};
use crate::assessments::rebuild::why_rebuild;
use crate::assessments::streaming::is_streaming;
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{
    ActionCheck, ByHandStep, ClusterChange, ClusterRecord, MemberAction, MemberOperation, MemberRecord, MemberStage,
};
use pgstead_types::report::{DataSeen, PostgresSeen, PrimarySeen};
use pgstead_types::{Finding, FindingCode, MemberId, Severity, Step};
use std::time::Duration;

/// The others count as healthy only after a while, and no report says when that is over.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// `pg_checksums` is given up after so many failures.
const CHECKSUM_ATTEMPTS_MAX: u32 = 3;

/// What the reports say about an action. The record has its own reasons to refuse one.
pub fn check_by_hand(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    id: MemberId,
    action: MemberAction,
) -> ActionCheck {
    let refuse = |why: String| ActionCheck { refused: Some(why), warnings: Vec::new() };
    let warn = |text: String| ActionCheck { refused: None, warnings: vec![text] };
    let (Some(member), Some(mut leader)) = (cluster.members.get(&id), cluster.leadership.leader()) else {
        return ActionCheck::default();
    };
    let (name, mut warnings) = (&member.name, Vec::new());
    match (observed.fresh(cluster, id, policy), action) {
        (None, MemberAction::Start) => {
            return warn(format!("the node of {name} is unreachable, and starts it when it returns"));
        }
        (None, _) => return refuse(format!("the node of {name} is unreachable; start its daemon first")),
        (Some(_), MemberAction::Start) => return ActionCheck::default(),
        (Some(report), MemberAction::Checksums) if !report.lacks_checksums => {
            let has = if report.identity().is_some() { "checksums already" } else { "no complete data" };
            return refuse(format!("{name} has {has}"));
        }
        _ if cluster.members.len() == 1 => return warn(format!("the cluster serves no queries while {name} is down")),
        _ => {}
    }
    // In a pause the record keeps a lost leader. The action would wait for it, and begin right after the outage.
    if action != MemberAction::Restart && observed.fresh(cluster, leader, policy).is_none() {
        return refuse(format!(
            "the leader's node is unreachable, so the cluster cannot spare {name}; wait for a leader{}",
            resume_hint(cluster, observed)
        ));
    }
    if leader == id {
        match hand_over_target(cluster, observed, policy) {
            Ok(to) => leader = to,
            Err((why, _)) => return refuse(format!("{name} leads, and cannot hand over: {why}")),
        }
        warnings.extend(
            cluster.members.get(&leader).map(|to| format!("{name} leads, and first hands over to {}", to.name)),
        );
    }
    let mut others = cluster.full_members().filter(|other| ![id, leader].contains(&other.id)).peekable();
    if action != MemberAction::Restart && others.peek().is_some() && others.all(|other| cluster.never_leads(other.id)) {
        warnings.push(format!("no other standby may lead, so no failover is possible until {name} is back"));
    }
    match (Spared { cluster, observed, policy, member, leader }).judge(action) {
        Ok(more) => ActionCheck { refused: None, warnings: [warnings, more].concat() },
        Err(why) => refuse(why),
    }
}

/// The error has the obstacles, and whether they may pass within seconds.
fn hand_over_target(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Result<MemberId, (String, bool)> {
    let check = check_switchover(cluster, observed, policy, None);
    check.to.filter(|_| check.is_clear(Overrule::Nothing)).ok_or_else(|| {
        let obstacles = check.findings.iter().filter(|finding| finding.severity >= Severity::Warning);
        (
            Vec::from_iter(obstacles.map(|finding| finding.message.as_str())).join("; "),
            check.may_pass(Overrule::Nothing),
        )
    })
}

/// The steps of a rebuild that must not wait for a running leader. One notes that the volume is gone. The other takes the hold back, so
/// that the member keeps its data and can help to replace a lost leader.
pub(crate) fn before_all_else(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
) -> Option<ClusterChange> {
    cluster.planned.by_hand.running.keys().find_map(|id| {
        let task = cluster
            .member_operation(*id)
            .filter(|it| it.action == MemberAction::Rebuild && it.stage != MemberStage::Begun)?;
        let spared = Spared {
            cluster,
            observed,
            policy,
            member: cluster.members.get(id)?,
            leader: cluster.leadership.leader()?,
        };
        let step = match observed.fresh(cluster, *id, policy).map(|report| &report.data) {
            Some(DataSeen::Lost { .. }) => ByHandStep::Begin,
            _ if task.stage != MemberStage::Waiting && !spared.others_have_the_data(memory) => ByHandStep::Retreat,
            _ => return None,
        };
        Some(ClusterChange::ByHand { member: *id, step })
    })
}

enum Next {
    Take(ByHandStep),
    /// The operation fails with this reason if it waits too long.
    Wait(String),
    /// The member is at work on something whose time grows with the database.
    Work(String),
}

fn fail(why: String) -> Next {
    Next::Take(ByHandStep::End { failure: Some(why) })
}

/// Plans the next step under a running leader that neither restarts nor hands over.
pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    primary: &PrimarySeen,
    leader: MemberId,
) -> Plan {
    let (mut plan, before) = (Plan::default(), std::mem::take(&mut memory.by_hand));
    for member in cluster.planned.by_hand.running.keys().filter_map(|id| cluster.members.get(id)) {
        let Some(task) = cluster.member_operation(member.id) else { continue };
        let spared = Spared { cluster, observed, policy, member, leader };
        let next = match task.stage {
            MemberStage::Waiting => prepare(&spared, memory, primary, task),
            MemberStage::Held { .. } if task.action == MemberAction::Checksums => await_checksums(&spared),
            MemberStage::Held { released, .. } => release(&spared, released),
            MemberStage::Begun => finish(&spared, primary, task.action),
        };
        let phase = (task.handed_over, task.stage == MemberStage::Begun);
        let known = before.get(&task.operation).filter(|(held, _)| *held == phase && !matches!(next, Next::Work(_)));
        let since = known.map_or(observed.now, |(_, since)| *since);
        memory.by_hand.insert(task.operation, (phase, since));
        let step = match next {
            Next::Take(step) => step,
            Next::Wait(why) if observed.now >= since + policy.restart_deadline => {
                ByHandStep::End { failure: Some(format!("it took too long: {why}")) }
            }
            Next::Wait(why) | Next::Work(why) => {
                let text = format!("{} of {}: {why}", task.action.noun(), member.name);
                let finding = Finding::info(FindingCode::MemberOperationWaits, text);
                plan = plan.with(finding.on_cluster(cluster.id).on_member(member.id)).until(observed.now + LOOK_AGAIN);
                continue;
            }
        };
        plan.change.get_or_insert(ClusterChange::ByHand { member: member.id, step });
    }
    plan
}

fn prepare(spared: &Spared<'_>, memory: &Memory, primary: &PrimarySeen, task: MemberOperation) -> Next {
    let Spared { cluster, observed, policy, member, leader } = *spared;
    if leader == member.id {
        return match hand_over_target(cluster, observed, policy) {
            _ if task.handed_over => fail(format!("{} still leads, because its switchover has failed", member.name)),
            Ok(to) => Next::Take(ByHandStep::HandOver { to }),
            Err((why, true)) => Next::Wait(why),
            Err((why, false)) => fail(format!("{} cannot hand over: {why}", member.name)),
        };
    }
    if task.action == MemberAction::Restart && task.handed_over {
        return Next::Take(ByHandStep::Begin);
    }
    // The member may have left the sync set, and must return at once if commits need it.
    if let Err(why) = spared.judge(task.action) {
        return fail(why);
    }
    if observed.fresh(cluster, member.id, policy).is_none() {
        return Next::Wait("its node is unreachable".to_string());
    }
    if let Some(awaited) = awaited_standby(cluster, observed, primary, member.id).filter(|_| spared.acknowledges()) {
        return Next::Wait(format!("{} must stream first", awaited.name));
    }
    match task.action {
        MemberAction::Stop | MemberAction::Rebuild | MemberAction::Checksums if cluster.counts_on(member.id) => {
            Next::Wait("it must leave the sync set first".to_string())
        }
        MemberAction::Checksums => Next::Take(ByHandStep::Hold),
        MemberAction::Rebuild if spared.others_have_the_data(memory) => Next::Take(ByHandStep::Hold),
        MemberAction::Rebuild => {
            Next::Wait("the leader and enough standbys must have been healthy for a while".to_string())
        }
        MemberAction::Restart | MemberAction::Stop | MemberAction::Start => Next::Take(ByHandStep::Begin),
    }
}

/// The run may take hours. It ends early if commits need the member, which then starts as it was.
fn await_checksums(spared: &Spared<'_>) -> Next {
    let Spared { cluster, observed, policy, member, .. } = *spared;
    if let Err(why) = spared.judge(MemberAction::Checksums) {
        return fail(why);
    }
    let Some(report) = observed.fresh(cluster, member.id, policy) else {
        return Next::Wait("its node is unreachable".to_string());
    };
    if report.identity().is_some() && !report.lacks_checksums {
        return Next::Take(ByHandStep::Begin);
    }
    let Some(working) = report.working.as_ref().filter(|working| working.step == Step::EnableChecksums) else {
        return Next::Wait("it must stop first".to_string());
    };
    match &working.error {
        Some(error) if working.attempt >= CHECKSUM_ATTEMPTS_MAX => fail(error.clone()),
        Some(error) => Next::Wait(error.clone()),
        None => Next::Work("its pages get checksums".to_string()),
    }
}

/// `before_all_else` has just seen that the others have the data. The permission is given only to a node that can use it at once.
fn release(spared: &Spared<'_>, released: Option<u64>) -> Next {
    let Spared { cluster, observed, policy, member, .. } = *spared;
    let Some(report) = observed.fresh(cluster, member.id, policy) else {
        return match released {
            Some(_) => Next::Take(ByHandStep::Retreat),
            None => Next::Wait("its node is unreachable".to_string()),
        };
    };
    let working = report.working.as_ref();
    match working.and_then(|working| working.error.as_ref()) {
        Some(error) => Next::Wait(error.clone()),
        None if released == Some(report.session) && working.is_some_and(|working| working.attempt == 1) => {
            Next::Work("its volume is being deleted".to_string())
        }
        None if released != Some(report.session) && matches!(report.postgres, PostgresSeen::Down { .. }) => {
            Next::Take(ByHandStep::Release { session: report.session })
        }
        None => Next::Wait("it stops, and its volume is deleted".to_string()),
    }
}

fn finish(spared: &Spared<'_>, primary: &PrimarySeen, action: MemberAction) -> Next {
    let Spared { cluster, observed, policy, member, leader } = *spared;
    let Some(report) = observed.fresh(cluster, member.id, policy) else {
        return Next::Wait("its node is unreachable".to_string());
    };
    let done = Next::Take(ByHandStep::End { failure: None });
    if action == MemberAction::Stop {
        // A leader is down for a moment in its switchover, and starts again until its node knows the order.
        let is_down = matches!(report.postgres, PostgresSeen::Down { .. })
            && report.working.is_none()
            && report.revision >= cluster.revision;
        return if is_down { done } else { Next::Wait("it has not stopped yet".to_string()) };
    }
    let streams = is_streaming(cluster, observed, policy, primary, member)
        && report.restarts >= member.restarts
        && report.incarnation() == Some(member.current())
        && why_rebuild(cluster, observed, policy, member).is_none();
    let is_copied =
        report.working.as_ref().is_some_and(|it| matches!(it.step, Step::Clone | Step::Rewind) && it.error.is_none());
    let catches_up = report.as_standby().is_some_and(|it| it.receiver.is_some_and(|receiver| receiver.streaming));
    match () {
        () if streams && action == MemberAction::Checksums && report.lacks_checksums => fail(format!(
            "{} has no checksums after all; if it fell behind and was copied anew, raise slot_wal_budget and try again",
            member.name
        )),
        () if streams || leader == member.id => done,
        () if is_copied => Next::Work("it is being copied".to_string()),
        () if catches_up || is_starting(cluster, observed, policy, member.id) => {
            Next::Work("it starts, and catches up".to_string())
        }
        () => Next::Wait(
            report
                .working
                .as_ref()
                .and_then(|it| it.error.clone())
                .unwrap_or_else(|| "it does not stream yet".to_string()),
        ),
    }
}

/// A finding for each stopped member. It is an error if the cluster waits for members. `found` has the decision's other findings.
pub(crate) fn stopped_members(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    found: &[Finding],
) -> Vec<Finding> {
    if cluster.planned.by_hand.stopped.is_empty() {
        return Vec::new();
    }
    let works = |member: &MemberRecord| is_expected(cluster, observed, policy, member) || cluster.is_away(member.id);
    let lacks_standbys = cluster.config().is_some_and(|config| {
        shortage(cluster, observed, (config.leader.member, config.leader.member), config.loaded().needed.into(), &works)
            .is_some()
    });
    let waits = [FindingCode::LeaderNeeded, FindingCode::PromiseMissing, FindingCode::NoWitness];
    let is_needed = lacks_standbys || found.iter().any(|finding| waits.contains(&finding.code));
    let stopped = cluster.planned.by_hand.stopped.iter().filter_map(|id| cluster.members.get(id));
    let about = |member: &MemberRecord| {
        let name = &member.name;
        let finding = match is_needed {
            true => Finding::error(
                FindingCode::MemberStopped,
                format!(
                    "the cluster has too few members to take writes, and {name} is stopped; run `pgstead member start {name}`"
                ),
            ),
            false => Finding::warning(
                FindingCode::MemberStopped,
                format!(
                    "{name} was stopped by an operator, and is neither restarted nor replaced. It is copied anew if it falls behind by \
                     more than slot_wal_budget. `pgstead member start {name}` starts it"
                ),
            ),
        };
        finding.on_cluster(cluster.id).on_member(member.id)
    };
    stopped.map(about).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{OPERATION, World, lag, member, node, set, world};
    use pgstead_types::spec::Durability;

    fn three() -> World {
        world().leader("a").standby("b", lag(0)).standby("c", lag(0))
    }
    fn asked(world: World, name: &str, action: MemberAction) -> World {
        let task = MemberOperation { operation: OPERATION, action, handed_over: false, stage: MemberStage::Waiting };
        world.recorded(|record| _ = record.planned.by_hand.running.insert(member(name), task))
    }
    fn outside_the_set(world: World) -> World {
        world
            .recorded(|record| record.configs[0].sync_set = set(&["b"], 1))
            .with_primary(|it| it.sync_set = Some(set(&["b"], 1)))
    }
    fn without_sender(world: World, name: &str) -> World {
        let other = member(name);
        world.with_primary(|it| it.senders.retain(|it| it.incarnation.is_none_or(|it| it.member != other)))
    }
    fn lost(world: World, name: &str) -> World {
        without_sender(world, name).gone(name)
    }
    fn step(world: &mut World) -> Option<ByHandStep> {
        match world.decide_and_apply().unwrap()? {
            ClusterChange::ByHand { step, .. } => Some(step),
            other => panic!("{other:?}"),
        }
    }
    fn refused(world: &World, name: &str, action: MemberAction) -> String {
        check_by_hand(&world.record, &world.observed, &world.policy, member(name), action).refused.unwrap_or_default()
    }
    fn released() -> World {
        let mut world = asked(outside_the_set(three()), "c", MemberAction::Rebuild);
        assert_eq!([step(&mut world), step(&mut world)], [Some(ByHandStep::Hold), None]);
        let mut world = world.down("c", None);
        assert_eq!([step(&mut world), step(&mut world)], [Some(ByHandStep::Release { session: 1 }), None]);
        world
    }

    #[test]
    fn no_action_takes_the_standby_that_commits_need() {
        let pair = || world().leader("a").standby("b", lag(0));
        for action in [MemberAction::Restart, MemberAction::Stop, MemberAction::Rebuild] {
            assert_eq!([refused(&three(), "b", action), refused(&three(), "a", action)], ["", ""]);
            assert!(refused(&lost(three(), "c"), "b", action).contains("c is down"), "{action:?}");
            assert_eq!(
                refused(&pair(), "b", action).contains("--durability available"),
                action != MemberAction::Restart
            );
            assert_eq!(refused(&pair().recorded(|it| it.spec.durability = Durability::Available), "b", action), "");
        }
        let alone = lost(three(), "c").recorded(|it| it.spec.durability = Durability::Available);
        assert!(refused(&alone, "b", MemberAction::Rebuild).contains("only good copy"));
    }

    #[test]
    fn a_stop_or_a_rebuild_is_refused_while_the_leader_is_lost() {
        for action in [MemberAction::Stop, MemberAction::Rebuild] {
            assert!(refused(&three().gone("a"), "b", action).contains("the leader's node is unreachable"));
            let paused = three().gone("a").recorded(|it| it.planned.paused_with_deployment = true);
            assert!(refused(&paused, "b", action).contains("paused; `pgstead cluster resume app`"));
        }
    }

    #[test]
    fn no_member_is_rebuilt_from_a_leader_that_a_backup_has_found_damaged() {
        let mut world = three();
        let damage = Finding::error(FindingCode::MemberDamaged, "block 10").on_member(member("a"));
        world.observed.nodes.get_mut(&node("a")).unwrap().report.findings.push(damage);
        assert!(refused(&world, "b", MemberAction::Rebuild).contains("last good data"));
        assert_eq!(refused(&world, "a", MemberAction::Rebuild), "");
    }

    #[test]
    fn a_leader_hands_over_and_a_standby_leaves_the_sync_set_before_it_stops() {
        assert!(matches!(step(&mut asked(three(), "a", MemberAction::Stop)), Some(ByHandStep::HandOver { .. })));
        let change = asked(three(), "c", MemberAction::Stop).decide().change;
        assert!(
            matches!(&change, Some(ClusterChange::SetSyncSet { set: rest, .. }) if *rest == set(&["b"], 1)),
            "{change:?}"
        );
        let mut world = asked(outside_the_set(three()), "c", MemberAction::Stop);
        assert_eq!([step(&mut world), step(&mut world)], [Some(ByHandStep::Begin), None]);
        let revision = world.record.revision;
        let mut world = world.down("c", None).report("c", |report| report.revision = revision - 1);
        assert_eq!(step(&mut world), None, "its node may not know the order yet");
        let mut world = world.report("c", |report| report.revision = revision);
        assert_eq!([step(&mut world), step(&mut world)], [Some(ByHandStep::End { failure: None }), None]);
        assert_eq!(world.findings(), ["member_stopped"]);
    }

    #[test]
    fn a_member_is_held_until_it_has_checksums_or_commits_need_it() {
        assert!(refused(&three(), "c", MemberAction::Checksums).contains("checksums already"));
        let held = || {
            let lacking = outside_the_set(three()).report("c", |report| report.lacks_checksums = true);
            let mut world = asked(lacking, "c", MemberAction::Checksums);
            assert_eq!([step(&mut world), step(&mut world)], [Some(ByHandStep::Hold), None]);
            without_sender(world, "c").down("c", None).report("c", |report| report.lacks_checksums = true)
        };
        assert_eq!(step(&mut held()), None);
        assert_eq!(step(&mut held().report("c", |report| report.lacks_checksums = false)), Some(ByHandStep::Begin));
        assert!(matches!(step(&mut lost(held(), "b")), Some(ByHandStep::End { failure: Some(_) })));
    }

    #[test]
    fn a_stopped_member_is_not_replaced_and_is_named_when_the_cluster_needs_it() {
        let stopped = || {
            without_sender(outside_the_set(three()), "c")
                .down("c", None)
                .recorded(|it| _ = it.planned.by_hand.stopped.insert(member("c")))
        };
        let gone = lost(stopped(), "c").later(Duration::from_secs(3600));
        let why = crate::Evacuation::Lost { silent: Duration::from_secs(3600) };
        assert!(!crate::may_leave(&gone.record, &gone.record.members[&member("c")], why, &gone.observed, &gone.policy));
        for mut world in [stopped().gone("a").disconnected("b"), lost(stopped(), "b")] {
            let plan = world.decide();
            let is_named = |it: &Finding| it.code == FindingCode::MemberStopped && it.severity == Severity::Error;
            assert!(plan.change.is_none() && plan.findings.iter().any(is_named), "{plan:?}");
        }
    }

    #[test]
    fn the_permission_to_delete_a_volume_ends_with_any_doubt_about_the_others() {
        for mut world in [lost(released(), "b"), released().gone("a"), released().down("a", None), released().gone("c")]
        {
            assert_eq!(step(&mut world), Some(ByHandStep::Retreat));
            assert!(!world.record.stays_down(member("c")));
        }
        let mut restarted = released().report("c", |report| report.session = 2);
        assert_eq!(step(&mut restarted), Some(ByHandStep::Release { session: 2 }));
        let mut deleted = released().lost_data("c");
        assert_eq!(step(&mut deleted), Some(ByHandStep::Begin));
        assert!(matches!(deleted.decide().change, Some(ClusterChange::Rebuild { incarnation: 2, .. })));
    }
}
