//! Tests of when the members of a deleted cluster count as stopped, and when the cluster is removed for good.

use crate::observed::testing::*;
use pgstead_types::record::{ClusterChange, Deleted, Departed, Lifecycle};
use pgstead_types::{OperationId, WallTime};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);
const REMOVAL: OperationId = OperationId::from_u128(8);

/// A deleted cluster whose members are not all known to have stopped.
fn deleted() -> World {
    kept(Some(OPERATION))
}

fn kept(operation: Option<OperationId>) -> World {
    let kept = Deleted { operation, ..Deleted::new(REMOVAL, WallTime(0), DAY) };
    let three = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    three.recorded(|record| record.lifecycle = Lifecycle::Deleted(kept))
}

#[test]
fn the_stop_ends_when_every_member_is_seen_down() {
    assert!(deleted().decide().settled());
    assert!(deleted().down("a", None).down("b", None).decide().settled());
    let mut all = deleted().down("a", None).down("b", None).down("c", None);
    assert_eq!(all.decide().ended, Some((OPERATION, None)));
    assert!(all.gone("c").decide().settled(), "nobody knows of that one");
}

#[test]
fn a_lost_member_that_returns_does_not_keep_the_deletion_from_ending() {
    let mut world = deleted().down("a", None).down("b", None).down("c", None).recorded(|record| {
        let lost = record.members.remove(&member("c")).unwrap();
        record.departed.insert(lost.id, Departed { member: lost, revision: 1, released: None, lost: true });
    });
    assert_eq!(world.decide().ended, Some((OPERATION, None)));
}

#[test]
fn a_clock_that_is_put_forward_removes_nothing() {
    let mut world = kept(None);
    world.observed.wall = WallTime(0).plus(DAY * 30);
    let plan = world.decide();
    assert_eq!((plan.change, plan.wake_at), (None, Some(world.observed.now + DAY)));
    let mut world = world.later(DAY - Duration::from_secs(1));
    assert_eq!(world.decide().change, None);
    // A new controller starts a deleted cluster's retention period again, so it does not remove the cluster yet.
    let mut other = kept(None);
    other.observed = world.observed.clone();
    assert_eq!(other.decide().change, None);
    let mut over = world.later(Duration::from_secs(1));
    assert_eq!(over.decide().change, Some(ClusterChange::RequestDelete { operation: REMOVAL }));
    over.observed.wall = WallTime(1);
    assert_eq!(over.decide().change, None, "a clock that is behind keeps it as well");
}

#[test]
fn a_deleted_cluster_causes_no_alarms() {
    assert_eq!(deleted().gone("a").findings(), vec!["deleted".to_string()]);
}

#[test]
fn a_deleted_cluster_is_never_removed_while_a_member_may_still_run() {
    let mut world = deleted().down("a", None).gone("b").later(DAY * 2);
    world.observed.wall = WallTime(0).plus(DAY * 2);
    assert!(world.decide().settled());
}

#[test]
fn a_clock_that_was_ahead_keeps_nothing_for_ever() {
    let mut world = kept(None);
    world.observed.wall = WallTime(-400 * 24 * 3_600_000);
    assert_eq!(world.decide().change, None);
    assert!(world.later(DAY).decide().change.is_some());
}

#[test]
fn a_cluster_that_has_not_served_since_a_recovery_of_the_quorum_is_never_removed() {
    let mut world = kept(None).recorded(|record| {
        let recovery = pgstead_types::RecoveryId::from_u128(1);
        record.recovered = Some(pgstead_types::record::Recovered {
            recovery,
            epoch: record.epoch,
            lost: [].into(),
            retired: [].into(),
            ended: false,
        });
    });
    world.observed.wall = WallTime(0).plus(DAY * 30);
    assert_eq!(world.decide().change, None);
    assert_eq!(world.later(DAY * 2).decide().change, None);
}
