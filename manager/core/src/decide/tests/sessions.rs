//! Tests of the waits for gateways before a leader or a standby stops.

use super::*;
use pgstead_types::record::{Command, Record, SESSIONS, Standing};
use pgstead_types::routes::sessions::ParkReport;
use pgstead_types::{Position, WallTime};

const NAMES: [&str; 3] = ["a", "b", "c"];
const IDLE: ParkReport = ParkReport { step: 0, long_transactions: 0, unparked: 0, listeners: 0, on_leaving: 0 };

fn keeping(mut world: World) -> World {
    let id = world.record.id;
    let mut record = Record { clusters: [(id, world.record)].into(), ..Record::default() };
    record.apply(&Command::KeepSessions { at: WallTime(0) }).unwrap();
    world.record = record.clusters.remove(&id).unwrap();
    world.observed.nodes.values_mut().for_each(|seen| seen.report.trust.gateway_form = Some(SESSIONS));
    world
}

/// The gateways of these nodes answer the current step.
fn answer(world: &mut World, names: &[&str], report: ParkReport) {
    let step = world.record.planned_change().unwrap().step;
    for name in names {
        let seen = world.observed.nodes.get_mut(&node(name)).unwrap();
        seen.report.parking.insert(world.record.id, ParkReport { step, ..report });
    }
}

fn next(world: &mut World) -> Option<ClusterChange> {
    world.decide_and_apply().unwrap()
}

fn announced() -> World {
    let mut world = keeping(three()).report("a", |report| report.checkpointed = Some(OPERATION));
    world.apply(ClusterChange::RequestSwitchover { operation: OPERATION, to: member("c") }).unwrap();
    world
}

fn parking() -> World {
    let mut world = announced();
    answer(&mut world, &NAMES, IDLE);
    assert_eq!(next(&mut world), Some(ClusterChange::ParkSessions));
    assert_eq!(world.findings(), ["switchover_parks"]);
    world
}

#[test]
fn the_leader_stops_as_soon_as_all_gateways_have_parked_and_its_checkpoint_is_recorded() {
    let mut world = parking();
    answer(&mut world, &NAMES, IDLE);
    assert_eq!(next(&mut world), Some(ClusterChange::DrainLeader));
    let mut world = world.down("a", Some(CleanStop { timeline: Timeline(2), checkpoint: Lsn(END - 10) }));
    let Some(ClusterChange::BeginEpoch { shutdown_checkpoint, .. }) = next(&mut world) else { panic!("no epoch") };
    assert_eq!(shutdown_checkpoint, Some(Position { timeline: Timeline(2), lsn: Lsn(END - 10) }));
}

#[test]
fn a_long_transaction_delays_the_hold_until_patience_ends() {
    let mut world = announced();
    answer(&mut world, &NAMES, ParkReport { long_transactions: 1, ..IDLE });
    let text = world.decide().findings.remove(0).message;
    assert_eq!(text, "the leader's stop waits for open transactions, for up to 10 s more");
    let mut world = world.later(Duration::from_secs(10));
    assert_eq!(next(&mut world), Some(ClusterChange::ParkSessions));
    answer(&mut world, &NAMES, ParkReport { unparked: 1, ..IDLE });
    assert_eq!(next(&mut world), None);
    assert_eq!(next(&mut world.later(Policy::default().parking_patience)), Some(ClusterChange::DrainLeader));
}

#[test]
fn an_operator_in_a_hurry_gets_one_hold() {
    let mut world = announced();
    world.apply(ClusterChange::SkipPatience { operation: OPERATION }).unwrap();
    answer(&mut world, &NAMES, ParkReport { long_transactions: 1, ..IDLE });
    assert_eq!(next(&mut world), Some(ClusterChange::ParkSessions));
}

#[test]
fn a_transaction_that_stays_open_ends_the_hold_and_the_next_one_comes_after_a_pause() {
    let (mut world, policy) = (parking(), Policy::default());
    answer(&mut world, &NAMES, ParkReport { unparked: 1, ..IDLE });
    let mut world = world.later(policy.parking_patience);
    assert_eq!(next(&mut world), Some(ClusterChange::ResumeSessions));
    answer(&mut world, &NAMES, IDLE);
    assert_eq!(next(&mut world), None);
    assert_eq!(next(&mut world.later(policy.parking_pause)), Some(ClusterChange::ParkSessions));
}

#[test]
fn a_gateway_that_hangs_costs_one_attempt_and_one_that_is_down_or_old_costs_none() {
    let (mut world, policy) = (parking(), Policy::default());
    answer(&mut world, &["a", "b"], IDLE);
    let mut world = world.later(policy.parking_patience);
    assert_eq!(next(&mut world), Some(ClusterChange::ResumeSessions));
    for (wait, expected) in
        [(policy.parking_pause, ClusterChange::ParkSessions), (policy.parking_patience, ClusterChange::DrainLeader)]
    {
        answer(&mut world, &["a", "b"], IDLE);
        assert_eq!(next(&mut world), None);
        world = world.later(wait);
        assert_eq!(next(&mut world), Some(expected));
    }

    for form in [None, Some(SESSIONS - 1)] {
        let mut world = parking();
        answer(&mut world, &["a", "b"], IDLE);
        world.observed.nodes.get_mut(&node("c")).unwrap().report.trust.gateway_form = form;
        assert_eq!(next(&mut world), Some(ClusterChange::DrainLeader));
    }
}

#[test]
fn listeners_go_first_for_a_bounded_time() {
    let mut world = parking();
    answer(&mut world, &NAMES, ParkReport { listeners: 1, ..IDLE });
    assert_eq!(next(&mut world), Some(ClusterChange::DrainLeaderWithListeners));

    let opened = || {
        let world = keeping(b_promoted(END + 100)).switchover("a", "b", true).recorded(|record| {
            record.leadership = Leadership::Confirmed { leader: member("b") };
            record.configs.remove(0);
            record.sessions.as_mut().unwrap().listeners = true;
        });
        let mut world = world.with_primary(|primary| primary.access = ClientAccess::Open);
        answer(&mut world, &NAMES, ParkReport { listeners: 1, ..IDLE });
        assert_eq!(next(&mut world), None);
        world
    };
    let ends = Some(ClusterChange::EndSwitchover { failure: None });
    // A login on a busy host takes longer than a parking may.
    assert_eq!(next(&mut opened().later(Policy::default().parking_patience)), None);
    assert_eq!(next(&mut opened().later(Policy::default().gateway_patience)), ends);
    let mut world = opened();
    answer(&mut world, &NAMES, IDLE);
    assert_eq!(next(&mut world), ends);
}

#[test]
fn a_standby_restarts_when_its_sessions_have_left_and_gets_none_until_it_is_back() {
    let vacating = || {
        let mut world = keeping(three()).restart(&NAMES, None);
        assert_eq!(next(&mut world), Some(ClusterChange::VacateStandbys { members: [member("b")].into() }));
        answer(&mut world, &NAMES, ParkReport { on_leaving: 1, ..IDLE });
        assert_eq!(world.findings(), ["awaiting_sessions"]);
        world
    };
    let restarts = Some(ClusterChange::RestartMember { member: Some(member("b")) });
    assert_eq!(next(&mut vacating().later(Duration::from_secs(10))), restarts);
    let mut world = vacating();
    answer(&mut world, &NAMES, IDLE);
    assert_eq!(next(&mut world), restarts);
    assert_eq!(world.record.planned_change().unwrap().leaving, [member("b")].into());
    let mut world = world.report("b", |report| report.restarts = 1);
    assert_eq!(next(&mut world), Some(ClusterChange::RestartMember { member: None }));
    assert_eq!(world.record.planned_change(), None);

    let mut given_up = vacating().recorded(|record| record.restart = None);
    assert_eq!(next(&mut given_up), Some(ClusterChange::VacateStandbys { members: BTreeSet::new() }));
}

#[test]
fn only_a_healthy_standby_is_vacated_before_it_leaves_the_sync_set() {
    let leaving = || {
        keeping(three()).recorded(|record| {
            record.spec.members = 2;
            record.members.get_mut(&member("c")).unwrap().standing = Standing::Leaving;
        })
    };
    let mut world = leaving();
    assert_eq!(next(&mut world), Some(ClusterChange::VacateStandbys { members: [member("c")].into() }));
    answer(&mut world, &NAMES, IDLE);
    assert!(matches!(next(&mut world), Some(ClusterChange::SetSyncSet { .. })));
    assert_eq!(world.record.planned_change().unwrap().leaving, [member("c")].into());
    assert!(matches!(next(&mut leaving().gone("c")), Some(ClusterChange::SetSyncSet { .. })));
}

#[test]
fn the_only_member_parks_its_sessions_before_its_restart() {
    let mut world = keeping(world().leader("a")).restart(&["a"], None);
    assert_eq!(next(&mut world), Some(ClusterChange::RestartLeader { to: member("a") }));
}
