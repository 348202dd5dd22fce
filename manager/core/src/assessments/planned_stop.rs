//! Whether a cluster can do without a member that is to stop by plan: a standby in a restart, or a stopped member on a drained host.

use super::streaming::{is_streaming, streams};
use super::{health, promises};
use crate::observed::Observed;
use crate::quorum::electable;
use crate::timeouts::Policy;
use pgstead_types::MemberId;
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeService, Record, Request};
use pgstead_types::report::PrimarySeen;

/// One failed step can have a passing cause, such as a port that is still in use.
const ATTEMPTS_MAX: u32 = 3;

/// A standby that must work again before `stops` may stop, or take over from a stopping leader. `None` if commits go on without it.
///
/// Also `None` if all other standbys work. Such a cluster has no standby to spare by its spec, and could otherwise never be restarted.
fn lacking_standby<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    stops: MemberId,
    works: &dyn Fn(&MemberRecord) -> bool,
) -> Option<&'a MemberRecord> {
    let config = cluster.config()?;
    let (leader, needed) = (config.leader.member, usize::from(config.loaded().needed));
    let neighbours = observed.neighbours(cluster, leader);
    let mut others =
        cluster.full_members().filter(|it| ![leader, stops].contains(&it.id) && !neighbours.contains(&it.id));
    if others.clone().filter(|member| works(member)).count() >= needed {
        return None;
    }
    others.find(|member| !works(member))
}

/// The standby that a rolling restart must wait for before it takes `stops` from the standbys.
pub(crate) fn awaited_standby<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    primary: &PrimarySeen,
    stops: MemberId,
) -> Option<&'a MemberRecord> {
    let set = cluster.config()?.loaded();
    lacking_standby(cluster, observed, stops, &|member| {
        set.members.contains(&member.current()) && streams(primary, member)
    })
}

/// Why a rolling restart should not begin. A standby that is only starting or catching up is no reason, because the restart waits for it.
/// `None` too if the record would refuse the restart, which says more.
pub fn obstacle_to_restart(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<String> {
    let leader = cluster.leadership.leader().filter(|_| cluster.obstacle_to(Request::Restart).is_none())?;
    let primary = observed.fresh(cluster, leader, policy)?.as_primary()?;
    let unfit = health::unfit(cluster, observed);
    let is_expected = |member: &MemberRecord| {
        let step = observed.last(cluster, member.id).and_then(|report| report.working.as_ref());
        let keeps_failing = step.is_some_and(|step| step.attempt >= ATTEMPTS_MAX && step.error.is_some());
        is_streaming(cluster, observed, policy, primary, member)
            || (observed.may_report_soon(member.node, policy) && !unfit.contains(&member.id) && !keeps_failing)
    };
    let mut standbys = cluster.members.values().filter(|member| member.id != leader);
    standbys.find_map(|stops| {
        let (down, stops) = (&lacking_standby(cluster, observed, stops.id, &is_expected)?.name, &stops.name);
        Some(format!("{down} is down, so commits would wait while {stops} restarts; repair or replace {down} first"))
    })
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
