//! Tests of planned stops on nodes that have the hook `pre-stop`.

use super::*;
use pgstead_types::record::Standing;

const LIMIT: Duration = Duration::from_secs(32);

fn with_hooks(mut world: World) -> World {
    world.observed.nodes.values_mut().for_each(|seen| seen.report.hooks.has_pre_stop = true);
    world
}

fn announced(world: World, name: &str) -> World {
    let mut world = with_hooks(world);
    assert_eq!(world.decide_and_apply(), Ok(Some(ClusterChange::AnnounceStop { member: member(name) })));
    let plan = world.decide();
    assert_eq!((plan.change, plan.wake_at), (None, Some(world.observed.now + LIMIT)));
    assert!(world.findings().contains(&"awaiting_hook".to_string()));
    world
}

fn end_hook(world: &mut World, name: &str) {
    let ended = (world.record.id, world.record.announced_stop(member(name)).unwrap().revision);
    world.observed.nodes.get_mut(&node(name)).unwrap().report.hooks.ended.insert(ended);
}

fn switching() -> World {
    announced(three().switchover("a", "c", false).report("a", |report| report.checkpointed = Some(OPERATION)), "a")
}

#[test]
fn a_switchover_drains_its_leader_when_the_hook_has_ended_or_the_time_is_up() {
    assert_eq!(with_hooks(three().switchover("a", "c", false)).decide().change, None, "the checkpoint comes first");
    let mut world = switching();
    end_hook(&mut world, "a");
    assert_eq!(world.decide().change, Some(ClusterChange::DrainLeader));
    let mut hanging = switching().later(LIMIT - Duration::from_millis(1));
    assert_eq!(hanging.decide().change, None);
    assert_eq!(hanging.later(Duration::from_millis(1)).decide().change, Some(ClusterChange::DrainLeader));
}

#[test]
fn a_leader_that_dies_during_a_hook_is_replaced_at_once_and_the_announcement_ends() {
    for (world, name) in [(switching(), "a"), (announced(three().restart(&["a", "b", "c"], None), "b"), "b")] {
        let mut world = world.down("a", None);
        assert_eq!(begins(&world.decide()), Some(EpochReason::PostgresEnded));
        world.decide_and_apply().unwrap();
        assert_eq!(world.record.announced_stop(member(name)), None);
        assert!(world.record.planned.stops.is_empty());
    }
}

#[test]
fn each_restart_of_a_standby_has_its_own_announcement() {
    let mut world = announced(three().restart(&["a", "b", "c"], None), "b");
    end_hook(&mut world, "b");
    assert_eq!(world.decide_and_apply(), Ok(Some(ClusterChange::RestartMember { member: Some(member("b")) })));
    assert_eq!(world.record.announced_stop(member("b")), None);
    world.apply(ClusterChange::RestartMember { member: None }).unwrap();
    announced(world, "c");
}

#[test]
fn a_removal_waits_for_the_hook_of_a_reachable_node_only() {
    let removal = || Plan::change(ClusterChange::RemoveMember { member: member("c"), lost: false });
    let ask = |world: &World| {
        let (policy, mut memory) = (Policy::default(), Memory::default());
        crate::situations::pre_stop::before_standby_stops(
            &world.record,
            &world.observed,
            &policy,
            &mut memory,
            removal(),
        )
    };
    let leaving =
        || three().recorded(|record| record.members.get_mut(&member("c")).unwrap().standing = Standing::Leaving);
    assert_eq!(ask(&leaving()), removal());
    assert_eq!(ask(&with_hooks(leaving()).gone("c")), removal());
    let mut world = with_hooks(leaving());
    world.apply(ask(&world).change.unwrap()).unwrap();
    assert_eq!(ask(&world).change, None);
    end_hook(&mut world, "c");
    assert_eq!(ask(&world), removal());
}
