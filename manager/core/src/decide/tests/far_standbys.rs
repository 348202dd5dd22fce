//! Tests of a change of leader whose members are in three regions.

use crate::observed::testing::{END, World, at, lag, member, node, set, world};
use pgstead_types::record::{ClusterChange, EpochReason};
use pgstead_types::report::{CleanStop, ReceiverSeen, Upstream};
use pgstead_types::survival::Place;
use pgstead_types::{Epoch, Lsn, Position, Timeline};
use std::time::Duration;

/// The leader `a` and two standbys. Each character of `regions` is the region of one member.
fn spread(regions: &str) -> World {
    let mut world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    for (name, region) in ["a", "b", "c"].into_iter().zip(regions.chars()) {
        world.observed.places.insert(node(name), Place { region: region.into(), zone: "1".into() });
    }
    world
}

fn switchover(regions: &str, checkpoint: u64) -> World {
    spread(regions)
        .down("a", Some(CleanStop { timeline: Timeline(2), checkpoint: Lsn(checkpoint) }))
        .electing(EpochReason::Switchover, Some("b"))
        .promised("b", 2, at(2, END))
        .promised("c", 2, at(2, END))
}

#[test]
fn the_stopped_leader_joins_the_new_set_if_its_successor_has_all_its_wal() {
    let chosen_set = |mut world: World| {
        world.decide();
        let mut world = world.later(Duration::from_millis(200));
        world.decide_and_apply().unwrap();
        world.record.config().unwrap().sync_set.clone()
    };
    assert_eq!(chosen_set(switchover("xyz", END - 100)), set(&["a", "c"], 1));
    assert_eq!(chosen_set(switchover("xyz", END)), set(&["c"], 1), "its shutdown checkpoint has not arrived");
    assert_eq!(chosen_set(switchover("xyz", END - 100).gone("a")), set(&["c"], 1));
    assert_eq!(chosen_set(switchover("xxx", END - 100)), set(&["c"], 1), "in one region no standby is nearer");
}

#[test]
fn a_far_standby_confirms_with_its_own_position_before_it_is_logged_in() {
    let confirms = |regions, follows: bool, position: fn(Lsn) -> Position| {
        let elected = spread(regions).gone("a").electing(EpochReason::NodeLost, None);
        let world = elected.chosen("b", set(&["c"], 1)).promotes("b").noted("b");
        let end_of_recovery = world.record.promotion().unwrap().end_of_recovery;
        let mut world = world.on_standby("c", |standby| {
            standby.upstream = follows.then(|| Upstream::of(member("b"), Epoch(2)));
            standby.receiver = Some(ReceiverSeen { streaming: false, silent_ms: 0 });
            standby.position = Some(position(end_of_recovery));
        });
        world.decide().change == Some(ClusterChange::Confirm { epoch: Epoch(2) })
    };
    assert!(confirms("xyz", true, |end| at(3, end.0)));
    assert!(!confirms("xyz", true, |end| at(3, end.0 - 1)));
    assert!(!confirms("xyz", true, |end| at(2, end.0)), "that is WAL of the old leader");
    assert!(!confirms("xyz", false, |end| at(3, end.0)), "its node has not finished the step");
    assert!(!confirms("xyy", true, |end| at(3, end.0)));
}
