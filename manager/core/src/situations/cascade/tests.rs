//! Tests of which standbys stream from a relay, and when cascading starts and ends.

use super::*;
use crate::memory::{CascadeMemory, Pause};
use crate::observed::testing::{World, incarnation, member, node, world};
use pgstead_types::record::{Command, Record, Standing, SyncSet};
use pgstead_types::report::{PostgresSeen, ReceiverSeen, Upstream};
use pgstead_types::spec::Cascade;
use pgstead_types::{Epoch, Trouble, WallTime};
use std::time::Duration;

const CALM: Duration = Duration::from_secs(11);

/// Puts leader a and standby c in zone 1, and standbys b, d and e in zone 2.
fn placed(mut world: World) -> World {
    for (name, zone) in [("a", "1"), ("b", "2"), ("c", "1"), ("d", "2"), ("e", "2")] {
        let node = NodeId::from_u128(u128::from(name.as_bytes()[0]));
        world.observed.places.insert(node, Place { region: "r".into(), zone: zone.into() });
    }
    world.record.spec.cascade = Cascade::Zone;
    world
}
fn five() -> World {
    placed(world().leader("a").standby("b", 0).standby("c", 0).standby("d", 0).standby("e", 0))
}
fn asynchronous() -> World {
    let mut world = five().asynchronous();
    world.record.configs[0].sync_set = SyncSet::default();
    world.with_primary(|primary| primary.sync_set = Some(SyncSet::default()))
}
/// Makes `name` stream from `relay`, in the record and in its report. The leader has no WAL sender for it.
fn cascaded(mut world: World, name: &str, relay: &str) -> World {
    let upstream = Upstream { relay: Some(member(relay)), ..Upstream::of(member("a"), Epoch(1)) };
    world.record.upstreams.insert(incarnation(name, 1), incarnation(relay, 1));
    let sender = incarnation(name, 1);
    world
        .on_standby(name, |standby| standby.upstream = Some(upstream))
        .with_primary(|primary| primary.senders.retain(|held| held.incarnation != Some(sender)))
}
fn orders(world: &mut World) -> Option<Vec<(MemberId, MemberId)>> {
    match world.decide().change? {
        ClusterChange::SetUpstreams { upstreams, .. } => {
            Some(upstreams.into_iter().map(|(one, relay)| (one.member, relay.member)).collect())
        }
        other => panic!("{other:?}"),
    }
}
fn none() -> Option<Vec<(MemberId, MemberId)>> {
    Some(Vec::new())
}

#[test]
fn one_standby_per_zone_becomes_the_relay_once_the_record_is_stable() {
    let mut world = asynchronous();
    let plan = world.decide();
    assert_eq!((plan.change, plan.wake_at), (None, Some(world.observed.now + world.policy.cascade_after)));
    let mut world = world.later(CALM);
    let (b, d, e) = (member("b"), member("d"), member("e"));
    assert_eq!(orders(&mut world), Some(vec![(d, b), (e, b)]));
    let mut settled = cascaded(cascaded(asynchronous(), "d", "b"), "e", "b");
    settled.decide();
    let mut settled = settled.later(CALM);
    assert_eq!(settled.decide().change, None);
    assert_eq!(settled.findings(), Vec::<String>::new());
}

#[test]
fn without_the_option_or_a_zone_of_two_all_standbys_stream_from_the_leader() {
    let mut off = asynchronous().recorded(|record| record.spec.cascade = Cascade::None);
    off.decide();
    assert_eq!(off.later(CALM).decide().change, None);
    let mut apart = placed(world().leader("a").standby("b", 0).standby("c", 0)).asynchronous();
    apart.decide();
    assert_eq!(apart.later(CALM).decide().change, None);
    let mut switched_off = cascaded(asynchronous(), "d", "b").recorded(|record| record.spec.cascade = Cascade::None);
    assert_eq!(orders(&mut switched_off), none());
}

#[test]
fn moving_the_sessions_of_the_spared_does_not_start_the_wait_again() {
    let mut world = five();
    let id = world.record.id;
    let mut record = Record { clusters: [(id, world.record)].into(), ..Record::default() };
    record.apply(&Command::KeepSessions { at: WallTime(0) }).unwrap();
    world.record = record.clusters.remove(&id).unwrap();
    world.decide();
    let mut world = world.later(CALM);
    let members = [member("d"), member("e")].into();
    assert_eq!(world.decide_and_apply().unwrap(), Some(ClusterChange::VacateStandbys { members }));
    assert!(matches!(world.decide().change, Some(ClusterChange::SetSyncSet { .. })));
}

#[test]
fn a_sync_set_keeps_one_more_than_a_commit_needs_and_the_spared_leave_it_first() {
    let mut world = five();
    assert_eq!(world.decide().change, None, "something may have changed just now");
    let mut world = world.later(CALM);
    match world.decide_and_apply() {
        // Two of the four standbys are enough for the sync set, so d and e leave it to stream from b.
        Ok(Some(ClusterChange::SetSyncSet { set, .. })) => {
            assert_eq!(set.members, [incarnation("b", 1), incarnation("c", 1)].into());
        }
        other => panic!("{other:?}"),
    }
    // While the sync set is changing, no standby rejoins it and none is cascaded.
    assert_eq!(world.decide().change, None);
    let two = SyncSet { members: [incarnation("b", 1), incarnation("c", 1)].into(), needed: 2 };
    let mut short = five().recorded(|record| {
        record.configs[0].sync_set = SyncSet { needed: 2, ..two.clone() };
        record.spec.sync_replicas = Some(2);
    });
    short.decide();
    match short.later(CALM).decide().change {
        Some(ClusterChange::SetSyncSet { set, .. }) => assert!(set.members.len() > 2, "{set:?}"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_cascade_ends_when_the_relay_is_unhealthy() {
    let world = || cascaded(asynchronous(), "d", "b");
    assert_eq!(orders(&mut world().gone("b").disconnected("d")), none());
    let down = PostgresSeen::Down { clean: None };
    assert_eq!(orders(&mut world().report("b", |report| report.postgres = down)), none());
    let trouble = Trouble::Unwritable { why: "full".into() };
    assert_eq!(orders(&mut world().report("b", |report| report.troubles.push(trouble))), none());
    let mut quiet = world();
    quiet.decide();
    assert_eq!(quiet.decide().change, None, "it is well");
}

#[test]
fn a_stream_that_is_cut_for_a_moment_is_waited_for_and_then_not_tried_again_for_a_while() {
    for cut in ["b", "d"] {
        let mut world = cascaded(asynchronous(), "d", "b").disconnected(cut);
        let until = world.observed.now + world.policy.cascade_patience;
        let plan = world.decide();
        assert_eq!((plan.change, plan.wake_at), (None, Some(until)), "{cut}");
        let patience = world.policy.cascade_patience;
        let mut world = world.later(patience);
        assert_eq!(orders(&mut world), none(), "{cut}");
        assert!(world.memory.cascade.is_paused(member(cut), world.observed.now), "{cut}");
    }
}

#[test]
fn an_order_that_cannot_work_is_tried_ever_more_rarely() {
    let mut memory = CascadeMemory::default();
    let policy = Policy::default();
    let (d, b) = (member("d"), member("b"));
    let mut now = Tick::from_millis(1_000);
    let mut pauses = Vec::new();
    for _ in 0..9 {
        memory.broken_since(d, true, now);
        memory.pause(d, b, now, &policy);
        assert!(!memory.paused.contains_key(&b), "its relay streams");
        pauses.push(memory.paused[&d].until.since(now).as_secs() / 60);
        now = memory.paused[&d].until;
        assert!(!memory.is_paused(d, now));
    }
    assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 64, 64]);
    // The controller remembers the number of failed cascades for a while after the pause has ended.
    let mut world = asynchronous();
    world.memory.cascade.paused.insert(d, Pause { until: world.observed.now, times: 3 });
    world.decide();
    assert_eq!(world.memory.cascade.paused[&d].times, 3);
    let mut world = world.later(policy.cascade_pause * PAUSES_KEPT);
    world.decide();
    assert!(world.memory.cascade.paused.is_empty());
}

#[test]
fn a_relay_continues_while_only_its_daemon_is_unreachable() {
    // A new controller has received only the leader's report so far, and must not end the cascade for lack of the others.
    let mut world = cascaded(asynchronous(), "d", "b");
    let nodes = std::mem::take(&mut world.observed.nodes);
    world.observed.since = world.observed.now;
    world.observed.nodes = nodes.iter().filter(|(id, _)| **id == node("a")).map(|(id, n)| (*id, n.clone())).collect();
    assert_eq!(world.decide().change, None, "nobody else was heard");
    // The relay's node is disconnected, but the cascaded standby reports that it still streams, so the cascade continues.
    world.observed.nodes = nodes;
    let mut away = world.gone("b");
    assert_eq!(away.decide().change, None, "its Postgres streams and feeds");
    // No further standby is sent to the relay while its daemon is unreachable, because only that daemon can admit one.
    let mut away = away.later(CALM);
    assert_eq!(away.decide().change, None);
    // The cascade ends when the leader has no WAL sender for the relay either.
    let sender = incarnation("b", 1);
    let mut ended = away.with_primary(|primary| primary.senders.retain(|held| held.incarnation != Some(sender)));
    assert_eq!(orders(&mut ended), none());
}

#[test]
fn a_cascaded_standby_on_a_lost_host_is_given_up() {
    let is_given_up = |world: &World| {
        let lost = &world.record.members[&member("d")];
        crate::assessments::evacuation::is_given_up(&world.record, lost, &world.observed, &world.policy)
    };
    let lost = cascaded(asynchronous(), "d", "b").gone("d");
    assert!(!is_given_up(&lost));
    let after = lost.record.spec.replace_after.0.unwrap();
    assert!(is_given_up(&lost.later(after + CALM)));
}

#[test]
fn k_is_raised_only_after_cascaded_standbys_have_returned() {
    // With `k` = 2, standbys b, c and e are enough without d. With `k` = 3, d must return to the leader.
    let mut world = cascaded(five(), "d", "b").recorded(|record| {
        record.configs[0].sync_set =
            SyncSet { members: ["b", "c", "e"].map(|name| incarnation(name, 1)).into(), needed: 2 };
        record.spec.sync_replicas = Some(3);
    });
    let set = world.record.configs[0].sync_set.clone();
    world = world.with_primary(|primary| primary.sync_set = Some(set));
    assert_eq!(orders(&mut world), none());
}

#[test]
fn a_cascaded_standby_becomes_a_witness_when_relay_and_leader_are_gone() {
    let mut world = cascaded(placed(world().leader("a").standby("b", 0).standby("d", 0)).asynchronous(), "d", "b");
    world = world.gone("a").gone("b").disconnected("d");
    assert_eq!(world.findings(), ["no_witness"]);
    assert!(matches!(world.decide_and_apply(), Ok(Some(ClusterChange::SetUpstreams { .. }))));
    // Standby d now tries to stream from the leader and receives nothing, which makes it a witness.
    let mut world = sent_back(world, "d");
    assert_eq!(world.findings().first().map(String::as_str), Some("leader_lost"));
}

/// The standby has disconnected from its relay, and the leader has not admitted it.
fn sent_back(world: World, name: &str) -> World {
    let expected = Upstream::of(member("a"), Epoch(1));
    world.on_standby(name, |standby| {
        standby.upstream = Some(expected);
        standby.receiver = None;
    })
}

#[test]
fn while_the_leader_may_commit_a_cascade_stays_and_a_returned_standby_is_no_witness() {
    let three = || {
        let world = placed(world().leader("a").standby("b", 0).standby("d", 0)).asynchronous();
        cascaded(world.granted("a", Duration::from_secs(2)), "d", "b")
    };
    // The daemons of the leader and the relay restart. Both Postgres instances keep running, and d receives every commit.
    let mut world = three().gone("a").gone("b");
    let end = world.observed.lease_end(Some(node("a")), &world.policy);
    let plan = world.decide();
    assert_eq!((plan.change, plan.wake_at), (None, Some(end)));
    assert_eq!(world.findings(), ["no_witness"]);
    // If cascaded standby d refuses elections, it keeps its relay even after the leader's lease has expired, because that refusal may let
    // the leader continue.
    let over = end.since(world.observed.now);
    let refusing = pgstead_types::report::RefusalSeen { epoch: Epoch(1), remaining_ms: 5000 };
    let mut asked = three().gone("a").gone("b").report("d", |report| report.refusing = Some(refusing)).later(over);
    assert_eq!(asked.decide().change, None);
    let mut world = world.later(over);
    assert_eq!(orders(&mut world), none(), "it acknowledges nothing any more");

    // The relay's Postgres is gone too. d is sent back to the leader, but only the leader's node can admit it.
    let mut world = three().gone("a").gone("b").disconnected("d");
    assert!(matches!(world.decide_and_apply(), Ok(Some(ClusterChange::SetUpstreams { .. }))));
    let mut cutting = sent_back(world, "d").on_standby("d", |standby| standby.upstream = None);
    assert_eq!(cutting.findings(), ["no_witness"]);
    let mut world = sent_back(cutting, "d");
    let plan = world.decide();
    assert_eq!((plan.change, plan.wake_at), (None, Some(end)));
    assert_eq!(world.findings(), ["no_witness"]);
    // Standby `d` was sent back from its relay to the leader. If the leader's node admitted `d` before it became unreachable, `d` is a
    // witness that the leader is lost.
    let revision = world.record.revision;
    let mut let_in = world.with_primary(|primary| {
        primary.admitted = [incarnation("d", 1)].into();
        primary.slots = primary.admitted.clone();
    });
    assert_eq!(let_in.findings(), ["no_witness"], "that was before it was sent to b");
    let mut known = let_in.report("a", |report| report.revision = revision);
    assert_eq!(known.findings().first().map(String::as_str), Some("leader_lost"));
    // Once the leader's lease has expired, disconnected standby `d` is a witness that the leader is lost, even if it was never admitted.
    let mut late = known.report("a", |report| report.revision = 1).later(over);
    assert_eq!(late.findings().first().map(String::as_str), Some("leader_lost"));
}

#[test]
fn a_hung_leader_is_replaced_although_no_reachable_standby_is_a_witness() {
    let hung = PostgresSeen::Unresponsive { why: "no answer".into() };
    let mut world = cascaded(placed(world().leader("a").standby("b", 0).standby("d", 0)).asynchronous(), "d", "b")
        .granted("a", Duration::ZERO)
        .report("a", |report| report.postgres = hung)
        .gone("b");
    assert_eq!(world.findings(), ["leader_unresponsive"]);
    let patience = world.policy.hung_patience;
    assert_eq!(world.later(patience).findings().first().map(String::as_str), Some("leader_hung"));
}

#[test]
fn a_stream_that_a_relay_refuses_is_no_reason_for_a_rebuild() {
    let refused = Trouble::StreamRefused { why: "it is gone".into() };
    let mut world = cascaded(asynchronous(), "d", "b")
        .on_standby("d", |standby| standby.receiver = Some(ReceiverSeen { streaming: false, silent_ms: 0 }))
        .report("d", |report| report.troubles.push(refused.clone()));
    assert_eq!(world.decide().change, None);
    let mut direct = asynchronous()
        .on_standby("d", |standby| standby.receiver = None)
        .report("d", |report| report.troubles.push(refused));
    assert!(matches!(direct.decide().change, Some(ClusterChange::Rebuild { .. })));
}

fn standing(world: World, name: &str, standing: Standing) -> World {
    world.recorded(|record| record.members.get_mut(&member(name)).unwrap().standing = standing)
}
/// The spec asks for one member fewer, and `name` is marked as leaving.
fn leaving(world: World, name: &str) -> World {
    standing(world, name, Standing::Leaving).recorded(|record| record.spec.members -= 1)
}

#[test]
fn joining_and_leaving_members_are_neither_relays_nor_cascaded() {
    let calm = |mut world: World| {
        world.decide();
        world.later(CALM)
    };
    let (d, e) = (member("d"), member("e"));
    assert_eq!(orders(&mut calm(standing(asynchronous(), "b", Standing::Joining))), Some(vec![(e, d)]));
    let removes = |name| Some(ClusterChange::RemoveMember { member: member(name), lost: false });
    assert_eq!(calm(leaving(asynchronous(), "c")).decide().change, removes("c"), "nothing begins meanwhile");
    assert_eq!(leaving(cascaded(asynchronous(), "d", "b"), "e").decide().change, removes("e"), "what there is goes on");
    for leaves in ["b", "d"] {
        assert_eq!(orders(&mut leaving(cascaded(asynchronous(), "d", "b"), leaves)), none(), "{leaves}");
    }
}

#[test]
fn a_cascaded_standby_returns_first_if_the_set_cannot_spare_a_leaving_member() {
    let counted = |world: World, names: &[&str]| {
        let set = SyncSet { members: names.iter().map(|name| incarnation(name, 1)).collect(), needed: 1 };
        let loaded = set.clone();
        world
            .recorded(|record| record.configs[0].sync_set = set)
            .with_primary(|primary| primary.sync_set = Some(loaded))
    };
    let four = placed(world().leader("a").standby("b", 0).standby("d", 0).standby("e", 0));
    let mut few = leaving(counted(cascaded(four, "d", "b"), &["b", "e"]), "e");
    assert_eq!(orders(&mut few), none());
    let mut enough = leaving(counted(cascaded(five(), "d", "b"), &["b", "c", "e"]), "e");
    match enough.decide().change {
        Some(ClusterChange::SetSyncSet { set, .. }) => {
            assert_eq!(set.members, [incarnation("b", 1), incarnation("c", 1)].into())
        }
        other => panic!("{other:?}"),
    }
}
