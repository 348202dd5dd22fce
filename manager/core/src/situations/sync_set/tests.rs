//! Tests of how the sync set follows the state of the leader and its standbys, and when a change of the set is settled.

use super::{View, may_degrade};
use crate::memory::SetMemory;
use crate::observed::testing::*;
use crate::plan::Plan;
use pgstead_types::record::{ClusterChange, EpochReason, SetChange, SyncSet};
use pgstead_types::report::{MemberReport, SenderSeen};
use pgstead_types::spec::Durability;
use pgstead_types::{Epoch, Lsn, Trouble};
use std::time::Duration;

const LONG: Duration = Duration::from_secs(60);

fn set_to(names: &[&str], needed: u8) -> Option<ClusterChange> {
    Some(ClusterChange::SetSyncSet { epoch: Epoch(1), set: set(names, needed) })
}
/// The leader has no WAL sender for this standby.
fn away(world: World, name: &str) -> World {
    world.with_primary(|primary| primary.senders.retain(|sender| sender.incarnation != Some(incarnation(name, 1))))
}
fn available(world: World) -> World {
    world.recorded(|record| record.spec.durability = Durability::Available)
}
fn changing(world: World, recorded: SyncSet, target: SyncSet) -> World {
    world.recorded(|record| {
        record.configs[0].sync_set = recorded;
        record.configs[0].target = Some(SetChange { set: target, revision: record.revision });
    })
}
fn loaded(world: World, set: SyncSet) -> World {
    world.with_primary(|primary| primary.sync_set = Some(set))
}

/// The leader reports that it has loaded its sync set under the next revision of the record.
fn by_the_next_record(report: &mut MemberReport) {
    report.revision += 1;
    report.set_by.as_mut().unwrap().revision = report.revision;
}

#[test]
fn a_settled_set_is_left_alone() {
    let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    assert_eq!(world.decide().change, None);
    world = world.later(LONG);
    assert_eq!(world.decide().change, None);
}

#[test]
fn a_standby_that_has_not_streamed_for_long_leaves_while_another_streams() {
    let mut world = away(world().leader("a").standby("b", lag(0)).standby("c", lag(0)), "c");
    let plan = world.decide();
    assert_eq!((plan.change, plan.wake_at.is_some()), (None, true));
    world = world.later(LONG);
    assert_eq!(world.decide().change, set_to(&["b"], 1));
}

#[test]
fn strict_never_needs_fewer() {
    let mut world = away(away(world().leader("a").standby("b", lag(0)).standby("c", lag(0)), "b"), "c");
    assert_eq!(world.decide().change, None);
    world = world.later(LONG);
    assert_eq!(world.decide().change, None);
}

#[test]
fn available_degrades_to_the_streaming_standbys_after_a_while() {
    let mut world = available(away(world().leader("a").standby("b", lag(0)), "b"));
    assert_eq!(world.decide().change, None, "it may be back in a moment");
    world = world.later(Duration::from_secs(10));
    assert_eq!(world.decide().change, set_to(&[], 0));
}

#[test]
fn available_keeps_as_many_as_stream() {
    let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    let mut world = available(away(world, "c")).recorded(|record| {
        record.spec.sync_replicas = Some(2);
        record.configs[0].sync_set.needed = 2;
    });
    world.decide();
    world = world.later(Duration::from_secs(10));
    assert_eq!(world.decide().change, set_to(&["b"], 1));
}

#[test]
fn a_leader_alone_is_degraded_and_asks_for_a_standby_again_when_one_has_caught_up() {
    let alone = |world: World| available(world).recorded(|record| record.configs[0].sync_set = SyncSet::default());
    let mut nobody = alone(away(world().leader("a").standby("b", lag(0)), "b"));
    assert_eq!(nobody.decide().change, None);
    assert!(nobody.findings().contains(&"degraded".to_string()));
    let mut back = alone(world().leader("a").standby("b", lag(0)));
    assert_eq!(back.decide().change, set_to(&["b"], 1));
}

#[test]
fn a_change_is_settled_only_when_all_senders_use_it_and_enough_standbys_have_the_earlier_wal() {
    let world = world().leader("a").standby("b", lag(50)).standby("c", lag(0));
    let mut world = changing(world, set(&["b", "c"], 1), set(&["b", "c"], 2))
        .recorded(|record| record.spec.sync_replicas = Some(2));
    world = loaded(world, set(&["b", "c"], 1));
    assert_eq!(world.decide().change, None, "the senders go by the old number");
    world = loaded(world, set(&["b", "c"], 2));
    assert_eq!(world.decide().change, None, "b lacks the last 50 bytes");
    // The change of the sync set completes although `b` lacks the leader's newest WAL. It needs only the WAL up to the point at which all
    // WAL senders were first seen to use the new set.
    world = world.with_primary(|primary| {
        primary.flushed = Lsn(END + 500);
        primary.senders.iter_mut().for_each(|sender| sender.flushed = Some(Lsn(END)));
    });
    let settled = ClusterChange::SettleSyncSet { epoch: Epoch(1), set: set(&["b", "c"], 2) };
    assert_eq!(world.decide().change, Some(settled));
}

#[test]
fn a_report_that_was_made_by_an_older_record_settles_nothing() {
    // The sync set went from {b} to {b, c} and back to {b}. The leader's report is about the first {b}, so standby c may still acknowledge
    // commits, or do so again soon.
    let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).lost_data("c");
    let mut world = loaded(changing(world, set(&["b", "c"], 1), set(&["b"], 1)), set(&["b"], 1));
    let settled = ClusterChange::SettleSyncSet { epoch: Epoch(1), set: set(&["b"], 1) };
    world = world.recorded(|record| record.configs[0].target.as_mut().unwrap().revision += 1);
    assert_eq!(world.decide().change, None);
    assert!(world.findings().contains(&"sync_set_changing".to_string()));
    // The leader's node has seen the change of the sync set but not saved its revision, so the change stays pending. A restarted daemon
    // with an older record would load the previous set.
    world = world.report("a", |report| report.revision += 1);
    assert_eq!(world.decide().change, None);
    world = world.report("a", |report| report.set_by.as_mut().unwrap().revision += 1);
    assert_eq!(world.decide().change, Some(settled));
}

#[test]
fn the_lsn_for_settling_comes_from_a_report_of_this_very_change() {
    let world = world().leader("a").standby("b", lag(0)).standby("c", lag(50));
    let two = |world: World| world.recorded(|record| record.spec.sync_replicas = Some(2));
    let mut world = two(changing(world, set(&["b", "c"], 1), set(&["b", "c"], 2)));
    world = loaded(world, set(&["b", "c"], 2));
    assert_eq!(world.decide().change, None, "c lacks what b alone may have acknowledged");
    // A change of the sync set is replaced by another and then requested again. Reports about the first request do not settle it.
    world = world.recorded(|record| record.configs[0].target.as_mut().unwrap().revision += 2);
    world = world.report("a", by_the_next_record).with_primary(|primary| {
        primary.senders.iter_mut().for_each(|sender| sender.flushed = Some(primary.flushed));
    });
    assert_eq!(world.decide().change, None);
    world = world.report("a", by_the_next_record);
    assert!(matches!(world.decide().change, Some(ClusterChange::SettleSyncSet { .. })));
}

#[test]
fn nothing_changes_in_place_where_the_leader_acknowledges_alone_under_a_lease() {
    let asked = |world: World| world.recorded(|record| record.spec.durability = Durability::Asynchronous);
    let begins = |mut world: World| matches!(world.decide().change, Some(ClusterChange::BeginEpoch { .. }));
    let three = || world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    // The spec has become asynchronous while the epoch is synchronous. The controller opens a new epoch instead of changing the sync set.
    let mut away = asked(away(three(), "c")).later(LONG);
    assert!(!matches!(away.decide().change, Some(ClusterChange::SetSyncSet { .. })));
    assert!(begins(asked(three())));
    // The spec has become synchronous while the epoch is asynchronous, which also takes a new epoch.
    let back = three().recorded(|record| {
        record.configs[0].asynchronous = true;
        record.configs[0].sync_set = SyncSet::default();
    });
    assert!(begins(back));
}

#[test]
fn more_are_asked_for_only_when_so_many_stream() {
    let two = |world: World| world.recorded(|record| record.spec.sync_replicas = Some(2));
    let mut one_away = two(away(world().leader("a").standby("b", lag(0)).standby("c", lag(0)), "c"));
    assert_eq!(one_away.decide().change, None);
    let mut both = two(world().leader("a").standby("b", lag(0)).standby("c", lag(0)));
    assert_eq!(both.decide().change, set_to(&["b", "c"], 2));
}

#[test]
fn fewer_are_asked_for_at_once() {
    let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    world = world.recorded(|record| record.configs[0].sync_set.needed = 2);
    assert_eq!(world.decide().change, set_to(&["b", "c"], 1));
}

#[test]
fn a_member_of_the_set_that_lost_its_data_leaves_in_place_while_another_streams() {
    let mut world = away(world().leader("a").standby("b", lag(0)).standby("c", lag(0)).lost_data("c"), "c");
    assert_eq!(world.decide().change, set_to(&["b"], 1));
}

#[test]
fn a_change_that_cannot_be_settled_is_replaced_by_another() {
    // The sync set was changing to {b}, but now only `c` streams. Under durability `available`, the set goes back to {b, c} so that commits
    // do not wait.
    let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    let mut world = changing(available(away(world, "b")), set(&["b", "c"], 1), set(&["b"], 1));
    assert_eq!(world.decide().change, set_to(&["b", "c"], 1), "whoever streams counts");
}

#[test]
fn the_wait_before_degrading_must_be_observed_without_a_gap() {
    let waiting = || available(away(world().leader("a").standby("b", lag(0)), "b"));
    let short = Duration::from_secs(6);
    // The wait before the sync set degrades starts again after the leader's node was unreachable, because standby `b` may have streamed
    // meanwhile.
    let mut world = waiting();
    world.decide();
    let mut world = world.later(short).gone("a");
    world.decide();
    let mut world = world.returned("a").later(short);
    assert_eq!(world.decide().change, None);
    world = world.later(short);
    assert_eq!(world.decide().change, None);
    world = world.later(short);
    assert_eq!(world.decide().change, set_to(&[], 0));
    // After a stall of the controller itself, the wait before the sync set degrades also starts again.
    let mut world = waiting();
    world.decide();
    world = world.later(2 * short);
    world.observed.since = world.observed.now;
    assert_eq!(world.decide().change, None);
    world = world.later(short);
    assert_eq!(world.decide().change, None);
    world = world.later(short);
    assert_eq!(world.decide().change, set_to(&[], 0));
}

#[test]
fn a_leader_commits_alone_only_under_a_lease_and_with_healthy_storage() {
    let due = |world: World| {
        let mut world = available(away(away(world, "b"), "c"));
        world.decide();
        world.later(Duration::from_secs(10))
    };
    let three = || world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    assert_eq!(due(three()).decide().change, set_to(&[], 0));
    assert_eq!(due(three().report("a", |report| report.lease = None)).decide().change, None);
    // The sync set of a leader with a full disk does not degrade: no other member could be elected afterwards.
    let full = |report: &mut MemberReport| {
        report.troubles.push(Trouble::Unwritable { why: "full".into() });
    };
    assert_eq!(due(three().report("a", full).gone("b").gone("c")).decide().change, None);
}

#[test]
fn a_failover_is_preferred_to_degrading() {
    let four = || {
        let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).standby("d", lag(0));
        let world = world.recorded(|record| {
            record.spec.sync_replicas = Some(2);
            record.configs[0].sync_set.needed = 2;
        });
        loaded(available(world), set(&["b", "c", "d"], 2))
    };
    // b is reachable but cannot connect to the leader, and c is unreachable. One disconnected standby does not prove that the leader is
    // isolated. But commits hang, and b and d are enough to elect.
    let mut world = away(away(four().disconnected("b").gone("c"), "b"), "c");
    assert_eq!(world.decide().change, None);
    let mut world = world.later(Duration::from_secs(10));
    let change = world.decide().change;
    assert!(
        matches!(change, Some(ClusterChange::BeginEpoch { reason: EpochReason::CutFromStandbys, .. })),
        "{change:?}"
    );
    // With standbys `c` and `d` both gone, no failover is possible, so the sync set degrades. It also degrades if `b` is disconnected only
    // because it still replays its local WAL.
    let mut world = away(away(away(four().disconnected("b").gone("c").gone("d"), "b"), "c"), "d");
    world.decide();
    assert_eq!(world.later(Duration::from_secs(10)).decide().change, set_to(&[], 0));
    let replaying = four().disconnected("b").gone("c").on_standby("b", |standby| {
        standby.position = Some(at(2, 10 << 20));
        standby.replayed = Lsn(END);
    });
    let mut world = away(away(replaying, "b"), "c");
    world.decide();
    assert_eq!(world.later(Duration::from_secs(10)).decide().change, set_to(&["d"], 1));
}

#[test]
fn commits_that_went_on_with_fewer_wait_again_once_the_spec_is_strict() {
    let degraded = |world: World| {
        let mut world = available(away(world, "b"));
        world.decide();
        let mut world = world.later(Duration::from_secs(10));
        world.decide_and_apply().expect("the record takes it");
        assert!(world.record.configs[0].degraded);
        world
    };
    let strict = |world: World| world.recorded(|record| record.spec.durability = Durability::Strict);
    let mut world = strict(degraded(world().leader("a").standby("b", lag(0))));
    assert_eq!(world.decide_and_apply().expect("the record takes it"), set_to(&["b"], 1));
    let config = &world.record.configs[0];
    assert_eq!((config.loaded(), config.sync_set.needed, config.degraded), (&set(&["b"], 1), 0, true));
    assert_eq!(world.decide().change, None, "it stays so until b is back");
    // b is back and has flushed the commits that were acknowledged without it, so the set is no longer degraded.
    let back = away(world, "b").with_primary(|primary| {
        primary.sync_set = Some(set(&["b"], 1));
        primary.senders.push(SenderSeen {
            name: incarnation("b", 1).to_string(),
            incarnation: Some(incarnation("b", 1)),
            streaming: true,
            flushed: Some(Lsn(END)),
            replayed: None,
        });
    });
    let revision = back.record.revision;
    let mut back = back.report("a", |report| {
        report.revision = revision;
        report.set_by.as_mut().unwrap().revision = revision;
    });
    let settled = ClusterChange::SettleSyncSet { epoch: Epoch(1), set: set(&["b"], 1) };
    assert_eq!(back.decide_and_apply().expect("the record takes it"), Some(settled));
    assert!(!back.record.configs[0].degraded);
    // An empty sync set that is not marked as degraded gets no disconnected standbys added. Such a set comes from a forced failover, or its
    // `k` has yet to be raised.
    let alone = |world: World| world.recorded(|record| record.configs[0].sync_set = SyncSet::default());
    let mut world = alone(away(crate::observed::testing::world().leader("a").standby("b", lag(0)), "b"));
    assert_eq!(world.decide().change, None);
}

#[test]
fn strict_also_waits_for_a_standby_that_needs_a_rebuild() {
    let broken = away(world().leader("a").standby("b", lag(0)), "b")
        .report("b", |report| report.troubles = vec![Trouble::RecoveryStuck { why: "x".into() }]);
    // Under durability `strict`, commits must wait for a broken standby even while its next rebuild is being delayed.
    let mut world = broken.recorded(|record| {
        record.configs[0].sync_set = SyncSet::default();
        record.configs[0].degraded = true;
        record.spec.durability = Durability::Strict;
    });
    let view = |world: &World| {
        let config = world.record.config().unwrap();
        let primary = world.observed.nodes.values().find_map(|node| node.report.members[0].as_primary()).unwrap();
        let leader = member("a");
        let view = View::new(&world.record, &world.observed, &world.policy, primary, config, leader, true);
        view.goal(&mut SetMemory::default(), world.observed.now, &world.policy, &mut Plan::default())
    };
    assert_eq!(view(&world), set(&["b"], 1));
    world = world.report("b", |report| report.troubles.clear());
    assert_eq!(view(&world), set(&["b"], 1));
}

#[test]
fn a_disconnected_standby_is_not_taken_back_while_enough_others_stream() {
    let world = away(world().leader("a").standby("b", lag(0)).standby("c", lag(0)), "c");
    let mut world =
        loaded(changing(world, SyncSet::default(), set(&["b"], 1)), SyncSet::default()).recorded(|record| {
            record.configs[0].degraded = true;
            record.spec.durability = Durability::Strict;
        });
    assert_eq!(world.decide().change, None, "b streams and is enough");
}

#[test]
fn degrading_waits_longer_while_a_broken_standby_still_acknowledges() {
    let world = available(away(world().leader("a").standby("b", lag(0)).standby("c", lag(0)), "c"));
    let mut world = world.report("b", |report| report.troubles = vec![Trouble::RecoveryStuck { why: "x".into() }]);
    let degrades = |world: &mut World| matches!(world.decide().change, Some(ClusterChange::SetSyncSet { set, .. }) if set.needed == 0);
    assert!(!degrades(&mut world));
    let (short, long) = (world.policy.degrade_after, world.policy.shrink_after);
    let mut world = world.later(short);
    assert!(!degrades(&mut world), "no commit waits, and c may be back in a moment");
    let mut world = world.later(long);
    assert!(degrades(&mut world));
}

#[test]
fn a_change_that_a_restart_waits_for_is_settled_although_the_spec_is_asynchronous() {
    let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    let world = loaded(changing(world, set(&["b", "c"], 1), set(&["b", "c"], 2)), set(&["b", "c"], 2));
    let world = world.restart(&["a"], None).recorded(|record| {
        record.spec.sync_replicas = None;
        record.spec.durability = Durability::Asynchronous;
    });
    let mut world = world.report("a", by_the_next_record).report("a", |report| report.revision += 1);
    world.decide();
    let settled = ClusterChange::SettleSyncSet { epoch: Epoch(1), set: set(&["b", "c"], 2) };
    assert_eq!(world.decide().change, Some(settled));
}

#[test]
fn a_slow_disk_does_not_keep_an_available_cluster_from_committing_alone() {
    let world = world().leader("a").standby("b", lag(0)).recorded(|it| it.spec.durability = Durability::Available);
    let world = world.report("a", |report| report.service.flush_us = Some(2_000_000));
    let world = world.report("b", |report| report.service.flush_us = Some(100));
    assert!(may_degrade(&world.record, &world.observed, member("a")));
}
