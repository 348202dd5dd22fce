//! Whether a cluster can do without a member that is to stop by plan: in a restart, a switchover, a removal or a drain.

use super::streaming::{is_streaming, streams};
use super::{health, promises};
use crate::observed::Observed;
use crate::quorum::electable;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeService, Record, Request};
use pgstead_types::report::{MemberReport, PrimarySeen};
use pgstead_types::text::counted;
use pgstead_types::{MemberId, Trouble};

/// One failed step can have a passing cause, such as a port that is still in use.
const ATTEMPTS_MAX: u32 = 3;

/// The standbys that commits would lack while a member is stopped.
pub(crate) struct Shortage<'a> {
    pub missing: usize,
    /// A standby that could count and does not work. `None` if the cluster has no standby to spare by its spec.
    pub down: Option<&'a MemberRecord>,
}

/// Whether commits that need `needed` standbys can go on under `leader` while `stops` is stopped. `None` if they can. Every planned stop
/// asks this. They differ only in the proof that they want of a standby, which `works` gives.
pub(crate) fn shortage<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    (leader, stops): (MemberId, MemberId),
    needed: usize,
    works: &dyn Fn(&MemberRecord) -> bool,
) -> Option<Shortage<'a>> {
    let neighbours = observed.neighbours(cluster, leader);
    // The present leader's neighbour counts until it has left the sync set.
    let present = cluster.config().filter(|config| config.leader.member == leader);
    let can_count = |member: &&MemberRecord| {
        !neighbours.contains(&member.id)
            || present.is_some_and(|config| config.asynchronous || config.sync_set.members.contains(&member.current()))
    };
    let mut others = cluster.full_members().filter(|it| ![leader, stops].contains(&it.id)).filter(can_count);
    let missing = needed.saturating_sub(others.clone().filter(|member| works(member)).count());
    (missing > 0).then(|| Shortage { missing, down: others.find(|member| !works(member)) })
}

/// Whether the standby streams, or nothing says that it will not do so soon. One that is to go down by plan does not count.
pub(crate) fn is_expected(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
) -> bool {
    if cluster.withdraws(member.id) {
        return false;
    }
    let leader = cluster.leadership.leader().and_then(|leader| observed.fresh(cluster, leader, policy));
    let step = observed.last(cluster, member.id).and_then(|report| report.working.as_ref());
    let keeps_failing = step.is_some_and(|step| step.attempt >= ATTEMPTS_MAX && step.error.is_some());
    let is_unfit = health::troubles(cluster, observed, member.id).any(Trouble::disqualifies_as_leader);
    leader.and_then(MemberReport::as_primary).is_some_and(|it| is_streaming(cluster, observed, policy, it, member))
        || (observed.may_report_soon(member.node, policy) && !is_unfit && !keeps_failing)
}

/// The standby that a rolling restart must wait for before it takes `stops` from the standbys. `None` too if all other standbys work,
/// because a cluster without a standby to spare could otherwise never be restarted.
pub(crate) fn awaited_standby<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    primary: &PrimarySeen,
    stops: MemberId,
) -> Option<&'a MemberRecord> {
    let config = cluster.config()?;
    let set = config.loaded();
    let works = |member: &MemberRecord| {
        set.members.contains(&member.current()) && streams(primary, member) && !cluster.is_away(member.id)
    };
    shortage(cluster, observed, (config.leader.member, stops), set.needed.into(), &works)?.down
}

/// Why a rolling restart should not begin. A standby that is only starting or catching up is no reason, because the restart waits for it.
/// `None` too if the record would refuse the restart, which says more.
pub fn obstacle_to_restart(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<String> {
    let leader = cluster.leadership.leader().filter(|_| cluster.obstacle_to(Request::Restart).is_none())?;
    observed.fresh(cluster, leader, policy)?.as_primary()?;
    let needed = usize::from(cluster.config()?.loaded().needed);
    let works = |member: &MemberRecord| is_expected(cluster, observed, policy, member);
    let mut standbys = cluster.members.values().filter(|member| member.id != leader);
    standbys.find_map(|stops| {
        let (down, stops) = (&shortage(cluster, observed, (leader, stops.id), needed, &works)?.down?.name, &stops.name);
        Some(format!("{down} is down, so commits would wait while {stops} restarts; repair or replace {down} first"))
    })
}

/// How commits fare when the leader stops for another member.
pub(crate) enum AfterSwitchover<'a> {
    /// They go on at once, or the spec leaves no standby to spare.
    GoOn,
    /// They wait until the old leader has started again, because this standby is down.
    NeedOldLeader(&'a MemberRecord),
    /// They wait even then, for this reason.
    Wait(String),
}

/// A standby follows a new leader only if its node is reachable, so its present stream is not enough.
pub(crate) fn after_switchover<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    to: &MemberRecord,
    needed: usize,
) -> AfterSwitchover<'a> {
    let reachable = promises::could_promise(cluster, observed, policy);
    let works =
        |member: &MemberRecord| reachable.contains(&member.current()) && is_expected(cluster, observed, policy, member);
    let from = cluster.leadership.leader().unwrap_or(to.id);
    let Some(short) = shortage(cluster, observed, (to.id, from), needed, &works) else { return AfterSwitchover::GoOn };
    let returns = from != to.id && !observed.neighbours(cluster, to.id).contains(&from);
    match short.missing - usize::from(returns) {
        0 => short.down.map_or(AfterSwitchover::GoOn, AfterSwitchover::NeedOldLeader),
        missing => AfterSwitchover::Wait(format!(
            "with {} as leader, a commit needs {}, but only {} reachable: writes would wait",
            to.name,
            counted(needed, "standby", "standbys"),
            counted(needed - missing, "is", "are")
        )),
    }
}

/// Whether the cluster that an upgrade has kept could serve again, with all its commits, if every draining host were lost.
/// At least two healthy copies must stay, whatever its durability.
pub fn outlasts_drains(record: &Record, kept: &ClusterRecord, observed: &Observed, policy: &Policy) -> bool {
    let stays = |id: MemberId| {
        let node = kept.members.get(&id).and_then(|member| record.nodes.get(&member.node));
        node.is_some_and(|node| node.service != NodeService::Draining) && health::is_healthy(kept, observed, policy, id)
    };
    let mut staying = promises::reachable_with_data(kept, observed, policy);
    staying.retain(|incarnation| stays(incarnation.member));
    staying.len() > usize::from(kept.spec.needed().max(1)) && electable(&kept.configs, &staying).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{OPERATION, World, lag, member, node, world};
    use pgstead_types::WallTime;
    use pgstead_types::record::{ClusterChange, NodeRecord};

    fn three() -> World {
        world().leader("a").standby("b", lag(0)).standby("c", lag(0))
    }
    fn without_sender(world: World, name: &str) -> World {
        let other = member(name);
        world.with_primary(|primary| primary.senders.retain(|it| it.incarnation.is_none_or(|it| it.member != other)))
    }
    fn obstacle(world: &World) -> Option<String> {
        obstacle_to_restart(&world.record, &world.observed, &world.policy)
    }

    #[test]
    fn a_restart_neither_stops_nor_promotes_the_last_working_standby() {
        for remaining in [&["a", "b", "c"][..], &["a"]] {
            let plan = without_sender(three(), "c").restart(remaining, None).decide();
            assert_eq!(plan.change, None, "{remaining:?}");
            assert!(plan.findings.iter().any(|finding| finding.code == "restart_waits"));
        }
        let next = Some(ClusterChange::RestartMember { member: Some(member("b")) });
        let mut pair = world().leader("a").standby("b", lag(0)).restart(&["a", "b"], None);
        assert_eq!(pair.decide().change, next, "a pair never has a standby to spare");
        let mut four = without_sender(three().standby("d", lag(0)), "c").restart(&["a", "b", "c", "d"], None);
        assert_eq!(four.decide().change, next);
    }

    #[test]
    fn a_restart_does_not_begin_without_a_lost_standby_not_even_in_its_window() {
        assert_eq!(obstacle(&without_sender(three(), "c")), None, "it may be about to stream");
        assert_eq!(obstacle(&three().gone("c")), None, "only its daemon is down");
        let mut lost = without_sender(three(), "c").gone("c").recorded(|record| {
            record.spec.maintenance_window = Some("daily 02:00-03:00".to_string());
            record.planned.restart = Some(OPERATION);
        });
        assert!(obstacle(&lost).is_some_and(|why| why.contains("commits would wait")));
        lost.observed.wall = WallTime(121 * 60_000);
        assert_eq!(lost.decide().change, None);
        assert!(lost.findings().contains(&"restart_planned".to_string()));
    }

    #[test]
    fn a_switchover_names_a_standby_that_cannot_start_and_waits_while_too_few_would_follow() {
        let failing = || {
            without_sender(three(), "c").down("c", None).report("c", |report| {
                let (step, error) = (pgstead_types::Step::StartStandby, Some("no".to_string()));
                report.working =
                    Some(pgstead_types::report::Working { step, attempt: 3, error, elapsed_ms: 0, percent: None });
            })
        };
        let after = |world: &World, needed| {
            let to = &world.record.members[&member("b")];
            match after_switchover(&world.record, &world.observed, &world.policy, to, needed) {
                AfterSwitchover::GoOn => String::new(),
                AfterSwitchover::NeedOldLeader(down) => down.name.clone(),
                AfterSwitchover::Wait(why) => why,
            }
        };
        assert_eq!([after(&three(), 1), after(&three(), 2), after(&failing(), 1)], ["", "", "c"]);
        assert!(after(&failing(), 2).contains("only 1 is reachable"));
        let mut begun = failing().switchover("a", "b", false).report("a", |it| it.checkpointed = Some(OPERATION));
        begun = begun.recorded(|it| (it.spec.sync_replicas, it.configs[0].sync_set.needed) = (Some(2), 2));
        let plan = begun.decide();
        assert!(
            plan.change.is_none() && plan.findings.iter().any(|it| it.message.contains("writes would wait")),
            "{plan:?}"
        );
    }

    #[test]
    fn a_kept_cluster_can_spare_one_host_of_three() {
        let outlasts = |world: World, draining: &[&str]| {
            let mut record = Record::default();
            for name in ["a", "b", "c"] {
                let service = if draining.contains(&name) { NodeService::Draining } else { NodeService::Open };
                let held = NodeRecord {
                    id: node(name),
                    name: name.into(),
                    host: name.into(),
                    port: 1,
                    region: String::new(),
                    zone: String::new(),
                    labels: Default::default(),
                    client_address: None,
                    processor: Default::default(),
                    postgres_majors: Vec::new(),
                    pools: Vec::new(),
                    joined_at: WallTime(0),
                    service,
                };
                record.nodes.insert(held.id, held);
            }
            outlasts_drains(&record, &world.record, &world.observed, &world.policy)
        };
        assert!(outlasts(three(), &["a"]) && outlasts(three(), &["b"]));
        assert!(!outlasts(three(), &["b", "c"]));
        assert!(!outlasts(three().gone("c"), &["b"]) && !outlasts(three().lost_data("c"), &["b"]));
        assert!(!outlasts(three().asynchronous(), &["a"]), "only the leader is known to have every commit");
    }
}
