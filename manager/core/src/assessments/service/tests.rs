//! Tests that a symptom of all members keeps no other rule from acting.

use super::*;
use crate::observed::testing::{World, lag, member, world};

fn refusing(names: &[&str]) -> World {
    let refused = Logins::Refused { why: "no such database".into(), is_general: false };
    ["a", "b", "c"].into_iter().fold(world().leader("a").standby("b", lag(0)).standby("c", lag(0)), |world, name| {
        let logins = if names.contains(&name) { refused.clone() } else { Logins::Work };
        world.report(name, |report| report.service.logins = Some(logins))
    })
}

#[test]
fn a_leader_with_a_failed_disk_is_replaced_unless_only_the_standbys_refuse_logins() {
    let is_replaced = |world: World| {
        let failed = Trouble::Unwritable { why: "EIO".into() };
        world.report("a", |report| report.troubles.push(failed)).decide().change.is_some()
    };
    assert!(is_replaced(refusing(&["a", "b", "c"])));
    assert!(!is_replaced(refusing(&["b", "c"])));
}

#[test]
fn a_switchover_stays_a_planned_one_if_all_members_lack_the_database() {
    let why = |world: World| why_sick(&world.record, &world.observed, &world.policy, member("a"));
    assert_eq!([why(refusing(&["a", "b", "c"])), why(refusing(&["a"]))], [None, Some("its logins fail")]);
}
