//! Tests of removing and moving members: which member leaves, and when its data may be removed.

use crate::observed::Connection;
use crate::observed::testing::*;
use pgstead_types::Trouble;
use pgstead_types::record::{ClusterChange, Departed, EpochReason, Lifecycle, Moving, Standing, SyncSet};
use pgstead_types::report::{DataSeen, MemberReport, PostgresSeen};
use pgstead_types::spec::{Durability, HostRules, set_host_rule};
use pgstead_types::{Epoch, OperationId};
use std::time::Duration;

/// `a` leads `b`, `c` and `d`, and the spec asks for `members` members.
fn asked(members: u8) -> World {
    let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).standby("d", lag(0));
    world.recorded(|record| {
        record.spec.members = members;
        record.spec.sync_replicas = None;
    })
}
fn leaving(world: World, name: &str) -> World {
    world.recorded(|record| record.members.get_mut(&member(name)).unwrap().standing = Standing::Leaving)
}
/// Makes these standbys the sync set, both in the record and in the leader's Postgres.
fn counted(world: World, names: &[&str]) -> World {
    let set = set(names, 1);
    world.recorded(|record| record.configs[0].sync_set = set.clone()).with_primary(|primary| {
        primary.sync_set = Some(set.clone());
    })
}
fn not_streaming(world: World, name: &str) -> World {
    world.with_primary(|primary| primary.senders.retain(|sender| sender.incarnation != Some(incarnation(name, 1))))
}
fn corrupted(report: &mut MemberReport) {
    report.troubles.push(Trouble::Corrupted { failures: 1 });
}
fn full(report: &mut MemberReport) {
    report.troubles.push(Trouble::Unwritable { why: "full".into() });
}
/// The leader reports that it has loaded `set` under the current revision.
fn loaded(world: World, set: SyncSet) -> World {
    let revision = world.record.revision;
    let world = world.with_primary(|primary| primary.sync_set = Some(set.clone()));
    world.report("a", |report| {
        report.revision = revision;
        report.set_by.as_mut().unwrap().revision = revision;
    })
}
fn marks(name: &str) -> Option<ClusterChange> {
    Some(ClusterChange::MarkLeaving { member: member(name), instead_of: None })
}
fn removes(name: &str) -> Option<ClusterChange> {
    Some(ClusterChange::RemoveMember { member: member(name), lost: false })
}
fn set_to(names: &[&str]) -> Option<ClusterChange> {
    Some(ClusterChange::SetSyncSet { epoch: Epoch(1), set: set(names, 1) })
}

#[test]
fn the_least_useful_member_leaves_and_otherwise_the_highest_number() {
    assert_eq!(asked(4).decide().change, None);
    assert_eq!(asked(3).decide().change, marks("d"));
    assert_eq!(asked(3).gone("b").decide().change, marks("b"));
    assert_eq!(asked(3).report("c", full).decide().change, marks("c"));
    // The controller prefers to keep a member with data that a forced failover gave up, because the operator may still want that data.
    let keeps = |report: &mut MemberReport| _ = report.kept.insert(1);
    assert_eq!(asked(3).report("d", keeps).decide().change, marks("c"));
    assert_eq!(asked(3).report("b", keeps).gone("b").decide().change, marks("b"));
    // No member is marked as leaving while it is in doubt whether a node is reachable.
    let mut unsure = asked(3);
    let at = unsure.observed.now;
    unsure.observed.nodes.values_mut().nth(1).unwrap().connection = Connection::Closed { at };
    let plan = unsure.decide();
    assert_eq!((plan.change, plan.wake_at), (None, Some(at + unsure.policy.disconnect_grace)));
}

#[test]
fn no_member_leaves_until_the_leader_has_been_healthy_for_a_while_in_one_daemon_run() {
    let restarted = |mut world: World| {
        world.decide();
        for name in ["a", "b", "c", "d"] {
            world = world.report(name, |report| report.session = 2);
        }
        world
    };
    let mut world = restarted(asked(3).recorded(|record| record.spec.members = 4));
    world = world.recorded(|record| record.spec.members = 3);
    let plan = world.decide();
    assert_eq!((plan.change, plan.wake_at), (None, Some(world.observed.now + world.policy.shrink_after)));
    let delay = world.policy.shrink_after;
    assert_eq!(world.later(delay).decide().change, marks("d"));
    // A leaving member also stays in the sync set until the leader has been healthy for a while.
    let mut world = restarted(leaving(counted(asked(3), &["b", "c", "d"]), "d"));
    assert_eq!(world.decide().change, None);
    assert_eq!(world.later(delay).decide().change, set_to(&["b", "c"]));
}

#[test]
fn a_copy_counts_once_it_has_been_healthy_for_a_while_in_one_daemon_run() {
    let two = || leaving(leaving(asked(2), "c"), "d").asynchronous();
    assert_eq!(two().decide().change, removes("c"));
    let mut world = two();
    world.decide();
    let mut world = world.report("b", |report| report.session = 2);
    let plan = world.decide();
    let delay = world.policy.shrink_after;
    assert_eq!((plan.change, plan.wake_at), (None, Some(world.observed.now + delay)));
    assert_eq!(world.later(delay).decide().change, removes("c"));
}

#[test]
fn a_leaving_member_leaves_the_set_once_enough_others_stream_and_joins_it_no_more() {
    assert_eq!(leaving(asked(3), "d").decide().change, set_to(&["b", "c"]));
    let alone = not_streaming(not_streaming(leaving(asked(3), "d"), "b"), "c");
    let mut alone = counted(alone, &["d"]);
    let plan = alone.decide();
    assert_eq!(plan.change, None, "nobody else acknowledges");
    assert!(plan.findings.iter().any(|finding| finding.code == "member_leaving"));
    let mut out = counted(leaving(asked(3), "d"), &["b", "c"]);
    assert_eq!(out.decide().change, removes("d"));
    // The sync set does not degrade while the leaving member still acknowledges commits.
    let mut available = alone.recorded(|record| record.spec.durability = Durability::Available);
    available.decide();
    assert_eq!(available.later(Duration::from_secs(60)).decide().change, None);
}

#[test]
fn a_member_is_removed_only_while_the_remaining_standbys_have_all_commits() {
    let behind = counted(leaving(asked(3), "d"), &["b", "c"]).with_primary(|primary| {
        primary
            .senders
            .iter_mut()
            .for_each(|sender| sender.streaming = sender.incarnation == Some(incarnation("d", 1)));
    });
    assert_eq!({ behind }.decide().change, None);
    let asynchronous = || leaving(asked(3), "d").asynchronous();
    assert_eq!(asynchronous().decide().change, removes("d"));
    let nobody = asynchronous().with_primary(|primary| primary.senders.clear());
    assert_eq!({ nobody }.decide().change, None);
    // The controller removes no member while a switchover is running.
    let switching = counted(leaving(asked(3), "d"), &["b", "c"]).switchover("a", "b", false);
    assert_ne!({ switching }.decide().change, removes("d"));
}

#[test]
fn a_cluster_comes_down_to_one() {
    let mut world = asked(1);
    let mut changes = Vec::new();
    for _ in 0..20 {
        match world.decide_and_apply().unwrap() {
            Some(ClusterChange::SetSyncSet { set, .. }) => {
                changes.push(format!("set of {}", set.members.len()));
                world = loaded(world, set);
            }
            Some(ClusterChange::SettleSyncSet { .. }) => changes.push("settled".into()),
            Some(ClusterChange::MarkLeaving { .. }) => changes.push("marked".into()),
            Some(ClusterChange::RemoveMember { member, .. }) => {
                changes.push("removed".into());
                // The node of the removed member stops its Postgres.
                let reports = world.observed.nodes.values_mut().flat_map(|seen| &mut seen.report.members);
                let left = reports.filter(|report| report.member == member);
                left.for_each(|report| report.postgres = PostgresSeen::Down { clean: None });
            }
            Some(ClusterChange::ReleaseData { .. }) => changes.push("released".into()),
            Some(other) => panic!("{other:?}"),
            None => break,
        }
    }
    let (marked, removed, released) = (["marked"; 3], ["removed"; 3], ["released"; 3]);
    assert_eq!(changes, [&["set of 0", "settled"][..], &marked, &removed, &released].concat());
    assert_eq!((world.record.members.len(), world.record.departed.len()), (1, 3));
}

#[test]
fn a_leaving_member_is_chosen_only_if_no_other_can_be() {
    let electing = || leaving(asked(3), "b").electing(EpochReason::NodeLost, None).gone("a");
    let chosen = |mut world: World| match world.decide().change {
        Some(ClusterChange::Choose { leader, .. }) => Some(leader.member),
        _ => None,
    };
    let all = ["b", "c", "d"];
    let promised = |world: World| all.into_iter().fold(world, |world, name| world.promised(name, 2, at(2, END)));
    assert_ne!(chosen(promised(electing())), Some(member("b")));
    // A member that is leaving the cluster is elected all the same if it has the most WAL and the election needs its promise.
    let further = promised(electing()).promised("b", 2, at(2, END + 50));
    assert_eq!(chosen(further), Some(member("b")));
}

#[test]
fn a_departed_member_is_forgotten_only_after_a_report_that_knows_its_departure() {
    let departed = |world: World, name: &str| {
        world.recorded(|record| {
            let held = record.members.remove(&member(name)).unwrap();
            record.departed.insert(
                member(name),
                Departed { member: held, revision: record.revision, released: Some(1), lost: false },
            );
        })
    };
    let mut world = departed(counted(asked(3), &["b", "c"]), "d");
    assert_eq!(world.decide().change, None);
    assert!(world.findings().contains(&"removing".to_string()));
    let gone = |revision: u64| {
        move |report: &mut MemberReport| {
            (report.volume_present, report.revision) = (false, revision);
            report.postgres = PostgresSeen::Down { clean: None };
        }
    };
    let revision = world.record.revision;
    assert_eq!(departed(counted(asked(3), &["b", "c"]), "d").report("d", gone(revision - 1)).decide().change, None);
    let forgets = Some(ClusterChange::NoteRemoved { member: member("d") });
    assert_eq!(departed(counted(asked(3), &["b", "c"]), "d").report("d", gone(revision)).decide().change, forgets);
    // A departed member stays in the record while its Postgres runs, because Postgres could write the data directory again.
    let runs = |report: &mut MemberReport| (report.volume_present, report.revision) = (false, revision);
    assert_eq!(departed(counted(asked(3), &["b", "c"]), "d").report("d", runs).decide().change, None);
    let keeps = |report: &mut MemberReport| _ = report.kept.insert(1);
    let mut kept = departed(counted(asked(3), &["b", "c"]), "d").report("d", keeps);
    assert!(kept.findings().contains(&"removal_waits".to_string()));
    let mut away = departed(counted(asked(3), &["b", "c"]), "d").gone("d");
    assert_eq!((away.decide().change, away.findings().contains(&"removal_waits".to_string())), (None, true));
}

#[test]
fn a_departed_members_data_is_released_only_while_healthy_members_have_all_commits() {
    let departed = || {
        counted(asked(3), &["b", "c"])
            .recorded(|record| {
                let held = record.members.remove(&member("d")).unwrap();
                record.departed.insert(
                    member("d"),
                    Departed { member: held, revision: record.revision, released: None, lost: false },
                );
            })
            .down("d", None)
    };
    let releases = Some(ClusterChange::ReleaseData { member: member("d"), session: 1, snapshots: Vec::new() });
    assert_eq!(departed().decide().change, releases);
    // A restarted daemon needs a new permission to remove a departed member's data, because the earlier one may be out of date.
    let said =
        |to: u64| departed().recorded(move |record| record.departed.get_mut(&member("d")).unwrap().released = Some(to));
    assert_eq!((said(7).decide().change, said(1).decide().change), (releases.clone(), None));
    // The controller does not permit the removal of a departed member's data if the node cannot remove it at once. By the time the node
    // can, it might be the last copy.
    let foreign = |report: &mut MemberReport| report.data = DataSeen::Foreign { why: "unreadable".into() };
    assert_eq!(departed().report("d", foreign).decide().change, None);
    assert_eq!(departed().report("d", |report| _ = report.kept.insert(1)).decide().change, None);
    // The controller does not permit an unreachable node to remove a departed member's data. It might be the last copy when the node
    // returns.
    let mut away = departed().gone("d");
    assert_eq!((away.decide().change, away.findings().contains(&"removal_waits".to_string())), (None, true));
    assert_ne!(departed().report("a", full).decide().change, releases);
    assert_ne!(departed().gone("a").decide().change, releases);
    assert_ne!({ not_streaming(not_streaming(departed(), "b"), "c") }.decide().change, releases);
    assert_ne!(departed().gone("b").gone("c").decide().change, releases);
}

#[test]
fn a_lost_members_volume_is_left_on_its_node_once_nothing_runs_on_it() {
    let lost = || {
        counted(asked(3), &["b", "c"]).recorded(|record| {
            let held = record.members.remove(&member("d")).unwrap();
            let revision = record.revision;
            record.departed.insert(member("d"), Departed { member: held, revision, released: None, lost: true });
        })
    };
    // The record keeps the departed member until its daemon has stopped Postgres.
    assert_eq!(lost().decide().change, None);
    assert_eq!(lost().gone("d").decide().change, None);
    let leaves = Some(ClusterChange::LeaveVolume { member: member("d") });
    let revision = lost().record.revision;
    let told = |revision: u64| lost().down("d", None).report("d", move |report| report.revision = revision);
    assert_eq!((told(revision).decide().change, told(revision - 1).decide().change), (leaves, None));
    let deleted = told(revision).recorded(|record| record.lifecycle = Lifecycle::Deleting { operation: OPERATION });
    assert_eq!({ deleted }.decide().change, None, "all of it goes");
}

#[test]
fn the_operation_ends_when_every_new_member_streams() {
    let joining = |name: &str| {
        let world = asked(4).recorded(|record| {
            record.updating = Some(OPERATION);
            record.spec.sync_replicas = None;
        });
        world.recorded(|record| record.members.get_mut(&member(name)).unwrap().standing = Standing::Joining)
    };
    assert_eq!(joining("d").decide().ended, Some((OPERATION, None)));
    let copying = joining("d").with_primary(|primary| {
        primary.senders.retain(|sender| sender.incarnation != Some(incarnation("d", 1)));
    });
    assert_eq!({ copying }.decide().ended, None);
}

#[test]
fn an_update_or_a_move_waits_for_a_volume_that_can_be_removed_but_not_for_ever() {
    let shrinking: fn() -> World = || asked(3).recorded(|record| record.updating = Some(OPERATION));
    for begun in [shrinking, moving] {
        let left = || {
            let mut world = leaving(counted(begun(), &["b", "d"]), "c");
            assert_eq!(world.decide_and_apply().unwrap(), removes("c"));
            world
        };
        let ends = |mut world: World| matches!(world.decide().ended, Some((_, None)));

        let mut stuck = left();
        let plan = stuck.decide();
        assert_eq!(plan.ended, None);
        let patience = stuck.policy.removal_patience;
        assert!(plan.wake_at.is_some_and(|at| at <= stuck.observed.now + patience));
        assert!(ends(stuck.later(patience)));

        let revision = left().record.revision;
        let mut removed =
            left().down("c", None).report("c", |report| (report.volume_present, report.revision) = (false, revision));
        assert_eq!(removed.decide_and_apply().unwrap(), Some(ClusterChange::NoteRemoved { member: member("c") }));
        assert!(ends(removed));

        let policy = left().policy;
        assert!(!ends(left().silent("c", policy.suspicion)));
        assert!(ends(left().silent("c", policy.report_patience)));
        assert!(ends(left().gone("c")));
        assert!(ends(left().report("c", |report| _ = report.kept.insert(1))));
        assert!(ends(left().recorded(|record| record.departed.get_mut(&member("c")).unwrap().lost = true)));
    }
}

#[test]
fn no_member_leaves_under_an_unhealthy_leader() {
    for unhealthy in [corrupted, full] {
        let pair = || world().leader("a").standby("b", lag(0)).recorded(|record| record.spec.members = 1);
        let mut marked = leaving(pair().asynchronous(), "b").report("a", unhealthy);
        assert_eq!(marked.decide().change, None);
        assert!(marked.findings().contains(&"member_leaving".to_string()));
        assert_eq!(pair().asynchronous().report("a", unhealthy).decide().change, None);
        // An unhealthy leader also keeps an unreachable standby in its sync set, because that standby may have to be elected.
        let spec = |world: World| world.recorded(|record| record.spec.sync_replicas = None);
        let mut away = spec(counted(not_streaming(pair(), "b"), &["b"])).report("a", unhealthy).gone("b");
        away.decide();
        assert_eq!(away.later(Duration::from_secs(60)).decide().change, None);
    }
}

#[test]
fn a_member_with_unreadable_data_is_not_healthy() {
    let unreadable = |report: &mut MemberReport| report.data = DataSeen::Foreign { why: "EIO".into() };
    let pair = || world().leader("a").standby("b", lag(0)).recorded(|record| record.spec.members = 1);
    assert_eq!(pair().asynchronous().report("a", unreadable).decide().change, None);
    assert_eq!(leaving(pair().asynchronous(), "b").report("a", unreadable).decide().change, None);
    // A standby with unreadable data does not count as a copy either.
    let three =
        world().leader("a").standby("b", lag(0)).standby("c", lag(0)).recorded(|record| record.spec.members = 2);
    let three = leaving(three.asynchronous(), "b").report("c", unreadable);
    assert_eq!({ three }.decide().change, None);
}

#[test]
fn a_leaving_member_counts_again_under_an_unhealthy_leader_and_takes_over() {
    let three = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).recorded(|record| {
        record.spec.members = 2;
        record.spec.sync_replicas = None;
    });
    let mut world = leaving(counted(not_streaming(three, "b"), &["b"]), "c").gone("b").report("a", corrupted);
    assert_eq!(world.decide().change, set_to(&["b", "c"]));
    for _ in 0..8 {
        match world.decide_and_apply().unwrap() {
            Some(ClusterChange::SetSyncSet { set, .. }) => world = loaded(world, set),
            Some(ClusterChange::SettleSyncSet { .. }) => {}
            Some(ClusterChange::BeginEpoch { reason, .. }) => return assert_eq!(reason, EpochReason::DataCorruption),
            None => world = { world }.later(Duration::from_secs(30)),
            other => panic!("{other:?}"),
        }
    }
    panic!("the leader goes on: {:?}", world.findings());
}

#[test]
fn a_healthy_member_leaves_only_if_enough_healthy_ones_stay() {
    let three = || leaving(world().leader("a").standby("b", lag(0)).standby("c", lag(0)), "b");
    let asked = |world: World| {
        world.recorded(|record| {
            record.spec.members = 2;
            record.spec.sync_replicas = None;
        })
    };
    assert_eq!(asked(three()).decide().change, set_to(&["c"]));
    // A corrupt standby leaves the sync set before the member that is marked as leaving.
    assert_eq!(asked(three()).report("c", corrupted).decide().change, set_to(&["b"]));
    // b is not removed if c cannot write to its disk, because the leader would have the only good copy.
    assert_eq!(asked(three()).asynchronous().decide().change, removes("b"));
    assert_eq!(asked(three()).asynchronous().report("c", full).decide().change, None);
}

#[test]
fn a_lost_member_leaves_instead_of_the_marked_one() {
    let world = || {
        let three = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
        leaving(counted(not_streaming(three, "b"), &["c"]), "c").recorded(|record| {
            record.spec.members = 2;
            record.spec.sync_replicas = None;
        })
    };
    let mut lost = world().gone("b");
    let (plan, began) = (lost.decide(), lost.observed.now);
    let shrink_after = lost.policy.shrink_after;
    assert_eq!((plan.change, plan.wake_at), (None, Some(began + shrink_after)));
    let mut lost = lost.later(shrink_after);
    let moved = ClusterChange::MarkLeaving { member: member("b"), instead_of: Some(member("c")) };
    assert_eq!(lost.decide_and_apply().unwrap(), Some(moved));
    assert!(lost.record.is_leaving(member("b")) && !lost.record.is_leaving(member("c")));
    assert_eq!(lost.decide().change, Some(ClusterChange::RemoveMember { member: member("b"), lost: true }));
    // Lost standby `b` returns before `shrink_after` has passed, so it is not removed instead of the member that was marked as leaving.
    let mut back = world().gone("b");
    back.decide();
    let mut back = back.returned("b").later(shrink_after);
    assert_eq!(back.decide().change, None);
    // A lost standby does not leave instead of the member that is marked as leaving, if that member is unhealthy too.
    let mut both = world().gone("b").report("c", full);
    both.decide();
    assert_eq!(both.later(shrink_after).decide().change, None);
}

/// `a` leads `b` and `c`, and `c` is to be replaced by `d`.
fn moving() -> World {
    moving_of(Moving { operation: OperationId::from_u128(9), member: member("c"), to: member("d") })
}
fn moving_of(moving: Moving) -> World {
    asked(3).recorded(|record| {
        record.moving = Some(moving);
        record.members.get_mut(&member("d")).unwrap().standing = Standing::Joining;
    })
}

#[test]
fn the_old_member_leaves_once_the_new_one_counts() {
    let mut waits = not_streaming(counted(moving(), &["b", "c"]), "d");
    let plan = waits.decide();
    assert_eq!(plan.change, None);
    assert!(plan.findings.iter().any(|finding| finding.code == "member_moving"));
    let add = ClusterChange::AddToSyncSet { epoch: Epoch(1), incarnation: incarnation("d", 1) };
    let added = counted(moving(), &["b", "c"]).decide().change;
    assert!(added == Some(add) || added == set_to(&["b", "c", "d"]), "{added:?}");
    assert_eq!(counted(moving(), &["b", "c", "d"]).decide().change, marks("c"));
    assert_eq!(leaving(counted(moving(), &["b", "c", "d"]), "c").decide().change, set_to(&["b", "d"]));
    assert_eq!(leaving(counted(moving(), &["b", "d"]), "c").decide().change, removes("c"));
    // The new member of a move was healthy briefly and is now lost, so it leaves and the old member stays.
    let mut lost = leaving(counted(moving(), &["b", "d"]), "c").gone("d");
    assert_eq!(lost.decide().change, None);
    let delay = lost.policy.shrink_after;
    let stays = ClusterChange::MarkLeaving { member: member("d"), instead_of: Some(member("c")) };
    assert_eq!(lost.later(delay).decide().change, Some(stays));
    let mut done = counted(moving(), &["b", "d"]).recorded(|record| _ = record.members.remove(&member("c")));
    assert_eq!(done.decide().ended, Some((OperationId::from_u128(9), None)));
}

#[test]
fn a_standby_that_never_acknowledges_leaves_instead_of_the_only_one_that_does() {
    let mut rules = HostRules::new();
    set_host_rule(&mut rules, "b.acknowledges=false").unwrap();
    let three = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    let mut world = leaving(counted(three, &["c"]), "c").recorded(|record| {
        (record.spec.members, record.spec.sync_replicas) = (2, None);
        record.differing.members = rules.values().map(|rule| (member("b"), rule.clone())).collect();
        record.spec.hosts = rules.clone();
    });
    let swap = ClusterChange::MarkLeaving { member: member("b"), instead_of: Some(member("c")) };
    assert_eq!(world.decide().change, Some(swap));
}

#[test]
fn a_move_is_cancelled_if_its_old_member_leads_and_continues_if_its_new_one_does() {
    let of = |from: &str, to: &str| {
        let moving = Moving { operation: OperationId::from_u128(9), member: member(from), to: member(to) };
        counted(moving_of(moving), &["b", "c", "d"])
    };
    let change = of("a", "d").decide().change;
    assert!(matches!(change, Some(ClusterChange::CancelMove { .. })), "{change:?}");
    assert_eq!(of("c", "a").decide().change, marks("c"));
}

#[test]
fn a_move_is_given_up_when_the_new_member_is_lost_before_it_counts() {
    let mut world = not_streaming(counted(moving(), &["b", "c"]), "d").gone("d");
    assert_eq!(world.decide().change, None);
    let delay = world.policy.shrink_after;
    let change = world.later(delay).decide().change;
    assert!(matches!(change, Some(ClusterChange::CancelMove { .. })), "{change:?}");
}
