//! Tests the controller's steps into sleep and out of it.

use crate::observed::testing::{World, at, incarnation, lag, member, node, set, world};
use pgstead_types::record::{ClusterChange, EpochReason, Leadership, NodeRecord, NodeService, Record};
use pgstead_types::report::CleanStop;
use pgstead_types::sleep::{AwakeReason, RestSeen, SleepStep, TIMELINES_KEPT};
use pgstead_types::{Lsn, Position, Timeline, WallTime};
use std::time::Duration;

fn all_report(world: World, rest: &RestSeen) -> World {
    let (revision, rest) = (world.record.revision, RestSeen { attempts: world.record.sleep.attempts, ..rest.clone() });
    ["a", "b", "c"].into_iter().fold(world, |world, name| {
        world.report(name, |report| (report.revision, report.rest) = (revision, Some(rest.clone())))
    })
}

fn idle() -> World {
    let world = world().leader("a").standby("b", lag(0)).standby("c", lag(0));
    let world = world.recorded(|cluster| cluster.spec.sleep_after = "30m".parse().unwrap());
    all_report(world, &RestSeen { is_idle: true, ..RestSeen::default() })
}

fn step(world: &mut World) -> Option<SleepStep> {
    match world.decide_and_apply().unwrap() {
        Some(ClusterChange::Sleep { step }) => Some(step),
        _ => None,
    }
}

fn end_of(world: &World) -> Position {
    world.observed.last(&world.record, member("b")).unwrap().as_standby().unwrap().position.unwrap()
}

fn closing() -> World {
    let mut world = idle();
    assert_eq!(step(&mut world), Some(SleepStep::Close));
    world
}

fn quiet(unsent: u64) -> World {
    let world = closing();
    let quiet_at = Some(Lsn(end_of(&world).lsn.0 + unsent));
    all_report(world, &RestSeen { quiet_at, ..RestSeen::default() })
}

/// The leader has stopped, and the standbys have this many bytes of its shutdown checkpoint.
fn stopped(received: u64) -> World {
    let mut world = quiet(0);
    assert_eq!(step(&mut world), Some(SleepStep::Stop));
    let end = end_of(&world);
    world.down("a", Some(CleanStop { timeline: end.timeline, checkpoint: Lsn(end.lsn.0 - received) }))
}

fn asleep() -> World {
    let mut world = stopped(120);
    step(&mut world);
    assert!(world.record.is_asleep());
    world
}

fn wakes_because(mut world: World, text: &str) -> World {
    let found = step(&mut world);
    assert!(matches!(&found, Some(SleepStep::Wake { why, .. }) if why.contains(text)), "{found:?}");
    world
}

fn with_reason(world: World, reason: AwakeReason) -> World {
    world.report("c", |report| report.rest.as_mut().unwrap().reasons = [reason].into())
}

#[test]
fn one_member_that_is_used_unreported_or_gone_keeps_the_cluster_awake() {
    let used = idle().report("c", |report| report.rest = Some(RestSeen::default()));
    let unreported = idle().report("c", |report| report.rest = None);
    for mut world in [used, unreported, idle().gone("c"), with_reason(idle(), AwakeReason::Vacuum)] {
        assert_eq!(step(&mut world), None);
    }
}

#[test]
fn a_session_reopens_the_cluster_in_its_epoch_and_old_reports_close_it_no_more() {
    let mut world = wakes_because(with_reason(quiet(0), AwakeReason::Sessions), "open sessions");
    assert!(world.record.is_confirmed() && !world.record.sleeps() && world.record.epoch == idle().record.epoch);
    world = all_report(world, &RestSeen { quiet_at: Some(Lsn(0)), ..RestSeen::default() });
    world.apply(ClusterChange::Sleep { step: SleepStep::Close }).unwrap();
    assert_eq!(step(&mut world), None);
}

#[test]
fn each_step_waits_until_every_standby_has_the_wal_and_gives_up_in_time() {
    for mut world in [closing(), quiet(1), stopped(0)] {
        assert_eq!(step(&mut world), None);
        wakes_because(world.later(Duration::from_secs(121)), "in time");
    }
}

#[test]
fn a_crash_during_the_stop_opens_an_election() {
    let world = wakes_because(stopped(120).down("a", None), "did not stop cleanly");
    assert_eq!(
        world.record.leadership,
        Leadership::Electing { reason: EpochReason::Woken, preferred: Some(member("a")) }
    );
}

#[test]
fn decay_wakes_the_cluster_and_a_short_absence_does_not() {
    assert_eq!(asleep().decide(), crate::plan::Plan::default());
    let plan = asleep().silent("b", Duration::from_secs(10)).decide();
    assert!(plan.change.is_none() && plan.wake_at.is_some());
    wakes_because(asleep().later(Duration::from_secs(60)).silent("b", Duration::from_secs(31)), "is lost");
    wakes_because(asleep().lost_data("b"), "not healthy");
    wakes_because(with_reason(asleep(), AwakeReason::Drain), "drained");
}

#[test]
fn a_lost_node_wakes_the_cluster_only_if_its_member_would_be_replaced() {
    let lost = |service: NodeService| {
        let mut world = asleep().later(Duration::from_secs(60)).silent("a", Duration::from_secs(31));
        let held = NodeRecord {
            id: node("a"),
            name: "a".into(),
            host: String::new(),
            port: 1,
            region: "eu".into(),
            zone: "a".into(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: vec![15],
            pools: Vec::new(),
            joined_at: WallTime(0),
            service: NodeService::Cordoned,
        };
        // The controller learns of the cordon, and then of the given service.
        let mut before = Record::default();
        for held in [held.clone(), NodeRecord { service, ..held }] {
            let mut record = before.clone();
            record.revision = world.observed.revision;
            record.nodes.insert(held.id, held);
            world.observed.follow_record(&before, &record);
            before = record;
        }
        world
    };
    let never_replaced = |service| lost(service).recorded(|cluster| cluster.spec.replace_after.0 = None);
    let single = lost(NodeService::Open).recorded(|cluster| cluster.members.retain(|id, _| *id == member("a")));
    let single = single.recorded(|cluster| (cluster.spec.members, cluster.spec.sync_replicas) = (1, None));
    for mut world in [lost(NodeService::Cordoned), never_replaced(NodeService::Open), single] {
        assert_eq!(world.decide(), crate::plan::Plan::default());
    }
    wakes_because(lost(NodeService::Open), "is lost");
    wakes_because(never_replaced(NodeService::Draining), "is lost");
}

#[test]
fn two_thousand_wakes_leave_a_bounded_history() {
    let mut world = asleep();
    let sleep = |step| ClusterChange::Sleep { step };
    for round in 1..=2000 {
        let (epoch, parent) = (world.record.epoch.next(), world.record.last_timeline);
        let (timeline, start) = (Timeline(parent.0 + 1), at(parent.0, round << 32));
        let system_identifier = world.record.system_identifier.clone().unwrap();
        let (leader, sync_set) = (incarnation("a", 1), set(&["b", "c"], 1));
        for change in [
            sleep(SleepStep::Wake { at: WallTime(0), why: "a client has connected".into() }),
            ClusterChange::Choose {
                epoch,
                leader,
                timeline,
                start,
                sync_set,
                rebuild: Vec::new(),
                possible_loss: None,
            },
            ClusterChange::NotePromotion {
                epoch,
                timeline,
                parent,
                fork_lsn: start.lsn,
                end_of_recovery: start.lsn,
                system_identifier,
            },
            ClusterChange::Confirm { epoch },
            sleep(SleepStep::Close),
            sleep(SleepStep::Stop),
            sleep(SleepStep::NoteAsleep { at: WallTime(0), checkpoint: Position { timeline, ..start } }),
        ] {
            world.apply(change).unwrap();
        }
    }
    assert_eq!((world.record.sleep.wakes, world.record.history.len()), (2000, TIMELINES_KEPT as usize));
}

#[test]
fn a_cluster_whose_wake_would_need_every_standby_stays_awake() {
    let mut two = idle().recorded(|cluster| {
        cluster.members.remove(&member("c"));
        cluster.spec.members = 2;
    });
    let refused = two.apply(ClusterChange::Sleep { step: SleepStep::Close }).unwrap_err();
    assert!(refused.to_string().contains("add a member or a warm standby"), "{refused}");
    two.record.spec.durability = pgstead_types::spec::Durability::Available;
    two.apply(ClusterChange::Sleep { step: SleepStep::Close }).unwrap();
}
