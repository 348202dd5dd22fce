//! Tests that a symptom of all members keeps no other rule from acting.

use super::*;
use crate::observed::testing::{END, World, at, lag, member, set, world};
use pgstead_types::record::{ClusterChange, EpochReason};

fn refusing(names: &[&str]) -> World {
    refusing_logins(names, false)
}

fn refusing_logins(names: &[&str], is_general: bool) -> World {
    let refused = Logins::Refused { why: "FATAL".into(), is_general };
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

fn begins_epoch_within_a_minute(mut world: World) -> bool {
    world.decide();
    matches!(world.later(Duration::from_secs(60)).decide().change, Some(ClusterChange::BeginEpoch { .. }))
}

#[test]
fn a_leader_that_its_restarted_daemon_cannot_log_in_to_is_left_only_for_a_standby_that_takes_logins() {
    let is_left = |names: &[&str], is_general| {
        let unseen = PostgresSeen::Unresponsive { why: "FATAL".into() };
        begins_epoch_within_a_minute(refusing_logins(names, is_general).report("a", |report| report.postgres = unseen))
    };
    assert_eq!([is_left(&["a", "b", "c"], true), is_left(&["a", "b"], true)], [false, true]);
    assert!(is_left(&["a", "b", "c"], false), "a renamed database explains no leader that hangs");
}

#[test]
fn standbys_that_hear_nothing_while_their_disks_hang_do_not_depose_the_leader() {
    let is_left = |flush_us| {
        begins_epoch_within_a_minute(["a", "b", "c"].into_iter().fold(refusing(&[]), |world, name| {
            let world = world.report(name, |report| report.service.flush_us = Some(flush_us));
            if name == "a" {
                world
            } else {
                world.on_standby(name, |it| it.receiver.as_mut().unwrap().silent_ms = 9000)
            }
        }))
    };
    assert_eq!([is_left(3_000_000), is_left(100)], [false, true]);
}

#[test]
fn standbys_with_stalled_disks_get_more_time_to_connect_than_sound_ones() {
    let is_left_after = |flush_us, seconds| {
        let mut world = ["b", "c"].into_iter().fold(refusing(&[]), |world, name| {
            world.disconnected(name).report(name, |report| report.service.flush_us = Some(flush_us))
        });
        world.decide();
        matches!(world.later(Duration::from_secs(seconds)).decide().change, Some(ClusterChange::BeginEpoch { .. }))
    };
    assert_eq!([is_left_after(2_000_000, 30), is_left_after(2_000_000, 60)], [false, true]);
    assert!(is_left_after(100, 6));
}

#[test]
fn a_leader_without_a_standby_keeps_its_sessions_although_it_refuses_logins() {
    let refused = Logins::Refused { why: "FATAL".into(), is_general: true };
    assert!(!begins_epoch_within_a_minute(world().leader("a").report("a", |it| it.service.logins = Some(refused))));
}

#[test]
fn a_standby_with_a_slow_disk_leads_only_if_no_faster_one_has_or_can_fetch_its_wal() {
    let decide = |flushes_us: [u64; 2], more_wal: u64, preferred| {
        let world = refusing(&[]).electing(EpochReason::NodeLost, preferred).gone("a");
        let world = world.promised("b", 2, at(2, END)).promised("c", 2, at(2, END + more_wal));
        let world = world.report("b", |it| it.service.flush_us = Some(flushes_us[0]));
        match world.report("c", |it| it.service.flush_us = Some(flushes_us[1])).decide().change {
            Some(ClusterChange::Choose { leader, .. }) => ("leads", leader.member),
            Some(ClusterChange::FetchLog { fetch }) => ("fetches", fetch.to.member),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(decide([100, 500_000], 0, None), ("leads", member("b")));
    assert_eq!(decide([500_000, 100], 0, None), ("leads", member("c")));
    assert_eq!(decide([100, 500_000], 8, None), ("fetches", member("b")));
    assert_eq!(decide([100_000, 500_000], 8, None), ("leads", member("c")));
    assert_eq!(decide([100, 500_000], 0, Some("c")), ("leads", member("c")));
}

const FAR: u64 = END + (100 << 20);

/// `c` has a little more WAL than `b`.
fn with_backlogs(backlogs_mib: [u64; 2]) -> World {
    let world = refusing(&[]).gone("a").promised("b", 2, at(2, FAR)).promised("c", 2, at(2, FAR + 8));
    let world = world.on_standby("b", |it| it.replayed.0 -= backlogs_mib[0] << 20);
    world.on_standby("c", |it| it.replayed.0 -= backlogs_mib[1] << 20)
}

#[test]
fn a_chosen_standby_that_is_far_behind_in_replay_gets_a_few_seconds() {
    let is_given_up = |backlogs_mib| {
        let mut world = with_backlogs(backlogs_mib).chosen("c", set(&["b"], 1));
        assert_eq!(world.decide().change, None);
        let change = world.later(Duration::from_secs(6)).decide().change;
        matches!(change, Some(ClusterChange::BeginEpoch { reason: EpochReason::PromotionFailed, .. }))
    };
    assert_eq!([[0, 64], [0, 8], [60, 64]].map(is_given_up), [true, false, false]);
}

#[test]
fn only_after_that_wait_does_a_current_standby_fetch_its_last_records() {
    let is_fetched = |reason| match with_backlogs([0, 64]).electing(reason, None).decide().change {
        Some(ClusterChange::FetchLog { fetch }) if fetch.to.member == member("b") => true,
        Some(ClusterChange::Choose { leader, .. }) if leader.member == member("c") => false,
        other => panic!("{other:?}"),
    };
    assert_eq!([EpochReason::PromotionFailed, EpochReason::NodeLost].map(is_fetched), [true, false]);
}

#[test]
fn the_holder_stays_avoided_while_the_member_that_fetches_is_down() {
    let slow_disk = with_backlogs([0, 0]).report("b", |it| it.service.flush_us = Some(100));
    for world in [with_backlogs([0, 64]), slow_disk.report("c", |it| it.service.flush_us = Some(500_000))] {
        let mut world = world.electing(EpochReason::PromotionFailed, None);
        assert!(matches!(world.decide_and_apply(), Ok(Some(ClusterChange::FetchLog { .. }))));
        let world = world.down("b", None).report("b", |it| it.service.flush_us = None);
        assert_eq!(slow_candidates(&world.record, &world.observed), [member("c")].into());
    }
}
