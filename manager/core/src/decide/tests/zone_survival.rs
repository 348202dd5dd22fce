//! Tests of the controller's decisions for a cluster that must survive the loss of a zone.

use crate::assessments::zone_survival::advice_if_set_is_lost;
use crate::observed::testing::{END, World, at, lag, node, set, world};
use pgstead_types::record::{ClusterChange, EpochReason};
use pgstead_types::spec::Durability;
use pgstead_types::survival::{Place, Survive};

/// Five members in three zones: leader `a` with `b`, `c` with `d`, and `e` alone.
fn five() -> World {
    let mut world = ["b", "c", "d", "e"].iter().fold(world().leader("a"), |world, name| world.standby(name, lag(0)));
    for (name, zone) in [("a", "1"), ("b", "1"), ("c", "2"), ("d", "2"), ("e", "3")] {
        world.observed.places.insert(node(name), Place { region: "r".into(), zone: zone.into() });
    }
    let outside = set(&["c", "d", "e"], 1);
    world.record.spec.survive = Survive::Zone;
    world.record.configs[0].sync_set = outside.clone();
    world.with_primary(|primary| primary.sync_set = Some(outside))
}

#[test]
fn a_neighbour_that_has_caught_up_stays_outside_of_the_set() {
    let plan = five().decide();
    assert_eq!((plan.change, plan.findings), (None, vec![]));
}

#[test]
fn a_connected_neighbour_does_not_prevent_the_failover() {
    let nearly = || five().gone("a").disconnected("c").disconnected("d");
    assert_eq!(nearly().decide().change, None, "e still acknowledges");
    let change = nearly().disconnected("e").decide().change;
    assert!(matches!(change, Some(ClusterChange::BeginEpoch { reason: EpochReason::NodeLost, .. })), "{change:?}");
}

#[test]
fn a_forced_leader_counts_its_neighbour_only_for_want_of_others() {
    let forced =
        || five().gone("a").gone("e").electing_forced("c").promised("c", 2, at(2, END)).promised("d", 2, at(2, END));
    for (mut world, expected) in [(forced().promised("b", 2, at(2, END)), "b"), (forced().gone("b"), "d")] {
        world.decide_and_apply().unwrap();
        assert_eq!(world.record.config().unwrap().sync_set, set(&[expected], 1));
    }
}

#[test]
fn hosts_that_were_given_one_zone_are_an_error_and_commits_go_on() {
    let mut world = five();
    world.observed.places.values_mut().for_each(|place| place.zone = "1".into());
    world.decide_and_apply().unwrap();
    assert_eq!(world.record.config().unwrap().sync_set, set(&["b", "c", "d", "e"], 1));
    assert_eq!(world.findings(), ["members_too_close"]);
}

#[test]
fn a_new_leader_does_not_wait_for_standbys_that_were_lost_with_the_old_one() {
    let degrades_at_once = |standbys: &[&str], gone: &[&str], durability| {
        let world = five().recorded(|record| record.spec.durability = durability);
        let world = gone.iter().fold(world, |world, name| world.gone(name));
        let change = world.chosen("c", set(standbys, 1)).promotes("c").noted("c").decide().change;
        matches!(change, Some(ClusterChange::SetSyncSet { .. }))
    };
    assert!(degrades_at_once(&["a", "b"], &["a", "b"], Durability::Available));
    assert!(!degrades_at_once(&["a", "b"], &["a", "b"], Durability::Strict));
    assert!(!degrades_at_once(&["a", "b"], &["a"], Durability::Available), "b may still connect");
    assert!(!degrades_at_once(&["a", "b", "e"], &["a", "b", "e"], Durability::Available), "e is in another zone");
}

#[test]
fn less_safety_is_advised_only_if_too_few_hosts_of_the_sync_set_are_left() {
    let advice = |gone: &[&str]| {
        let world = gone.iter().fold(five(), |world, name| world.gone(name));
        advice_if_set_is_lost(&world.record, &world.observed, &world.policy)
    };
    assert_eq!((advice(&[]), advice(&["c", "d"])), (String::new(), String::new()));
    assert!(advice(&["c", "d", "e"]).ends_with("--survive host`"));
}
