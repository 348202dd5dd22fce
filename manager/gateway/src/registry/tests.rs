//! Tests the sums of the reports, the alarms, the lists and the order of logins.

use super::roster::Roster;
use super::*;
use pgstead_types::routes::session_list::Activity;
use pgstead_types::routes::sessions::{LeaderPhase, PlannedChange};
use pgstead_types::spec::gateway::PoolMode;
use proptest::prelude::*;
use std::pin::pin;

const CLUSTER: ClusterId = ClusterId::from_u128(1);
const LEAVING: MemberId = MemberId::from_u128(2);

fn change(step: u64, phase: LeaderPhase) -> PlannedChange {
    PlannedChange { step, leader: Some(phase), leaving: [LEAVING].into() }
}

fn registry() -> (Registry, watch::Sender<()>) {
    let stopping = watch::Sender::new(());
    (Registry::start(stopping.subscribe()), stopping)
}

fn enter(registry: &Registry, id: u32) -> (Entry, Arc<Signals>) {
    let seen = SessionSeen {
        id,
        client: ([127, 0, 0, 1], 1).into(),
        role: "app".into(),
        database: "app".into(),
        application: String::new(),
        read_only_port: false,
        pool: PoolMode::Session,
        activity: Activity::Waiting,
        age_ms: 0,
        transaction_age_ms: None,
        backend: None,
        pinned: Vec::new(),
        cannot_move: Vec::new(),
        moves: 0,
    };
    let signals = Arc::new(Signals::default());
    (registry.enter(CLUSTER, signals.clone(), seen), signals)
}

async fn is_pending(future: impl Future) -> bool {
    tokio::select! {
        biased;
        _ = future => false,
        () = std::future::ready(()) => true,
    }
}

#[test]
fn a_session_that_has_not_answered_the_step_delays_it_and_a_login_is_no_long_transaction() {
    let parked = Standing { place: Some(Place::Leader), step: Some(1), is_parked: true, ..Standing::default() };
    assert_eq!(parked.calc_share(&change(1, LeaderPhase::Parking)).unparked, 0);
    assert_eq!(parked.calc_share(&change(2, LeaderPhase::Parking)).unparked, 1);
    assert_eq!(parked.calc_share(&change(2, LeaderPhase::Announced)).long_transactions, 1);
    let login = Standing { place: Some(Place::Leader), is_logging_in: true, ..Standing::default() };
    assert_eq!(login.calc_share(&change(2, LeaderPhase::Announced)).long_transactions, 0);
    assert_eq!(login.calc_share(&change(2, LeaderPhase::Parking)).unparked, 1);
    let nothing = ParkReport { step: 2, ..ParkReport::default() };
    assert_eq!(Standing::default().calc_share(&change(2, LeaderPhase::Parking)), nothing);
}

fn any_standing() -> impl Strategy<Value = Standing> {
    let places =
        [None, Some(Place::Leader), Some(Place::Standby(LEAVING)), Some(Place::Standby(MemberId::from_u128(3)))];
    (0..places.len(), 1..3u64, any::<[bool; 4]>()).prop_map(
        move |(place, step, [is_long, is_parked, listens, is_logging_in])| Standing {
            place: places[place],
            step: Some(step),
            is_long,
            is_parked,
            listens,
            is_logging_in,
        },
    )
}

proptest! {
    #[test]
    fn the_running_sum_equals_a_new_count(changes in prop::collection::vec((0..5u64, prop::option::of(any_standing())), 0..40)) {
        for phase in [LeaderPhase::Announced, LeaderPhase::Parking] {
            let mut roster = Roster::default();
            roster.set_change(Some(change(2, phase)));
            for (serial, standing) in &changes {
                match standing {
                    Some(standing) if roster.has(*serial) => roster.set_standing(*serial, *standing),
                    Some(standing) => roster.insert(*serial, *standing, None),
                    None => roster.remove(*serial),
                }
            }
            let running = roster.report();
            roster.set_change(Some(change(2, phase)));
            prop_assert_eq!(running, roster.report());
        }
    }
}

#[tokio::test]
async fn only_a_count_that_reaches_or_leaves_zero_wakes_the_reader() {
    let (registry, _stopping) = registry();
    let mut entries = [1, 2].map(|id| enter(&registry, id).0);
    registry.0.lock().entry(CLUSTER).or_default().set_change(Some(change(1, LeaderPhase::Parking)));
    let busy = Standing { place: Some(Place::Leader), step: Some(1), ..Standing::default() };
    entries.iter_mut().for_each(|entry| entry.report(busy));
    let reports = registry.reports();
    entries[0].report(Standing { is_parked: true, ..busy });
    assert!(!reports.has_changed().unwrap());
    drop(entries);
    assert!(reports.has_changed().unwrap());
    assert_eq!(reports.borrow()[&CLUSTER].unparked, 0);
}

#[tokio::test]
async fn an_earlier_alarm_replaces_a_later_one_and_rings() {
    let (registry, stopping) = registry();
    let (mut entry, signals) = enter(&registry, 1);
    let now = Tick::now();
    entry.set_alarm(now, now + Duration::from_secs(3600));
    tokio::task::yield_now().await;
    entry.set_alarm(now, now + Duration::from_millis(2));
    signals.raised().await;
    assert!(signals.take().has(Signal::Alarm));
    stopping.send_replace(());
    signals.raised().await;
    assert!(signals.take().has(Signal::Stop));
}

#[tokio::test]
async fn a_list_has_the_answers_of_living_sessions_and_an_end_reaches_only_its_session() {
    let (registry, _stopping) = registry();
    let [(first, first_signals), (second, second_signals)] = [7, 8].map(|id| enter(&registry, id));
    let sessions = async {
        first_signals.raised().await;
        assert!(first.is_probe_asked());
        first.answer(|seen| seen.moves = 3);
        drop(second);
    };
    let (list, ()) = tokio::join!(registry.list(CLUSTER, true), sessions);
    assert_eq!(list.iter().map(|seen| (seen.id, seen.moves)).collect::<Vec<_>>(), [(7, 3)]);
    assert!(registry.end(CLUSTER, 7) && !registry.end(CLUSTER, 8));
    assert!(first_signals.take().has(Signal::End) && !second_signals.take().has(Signal::End));
    assert_eq!(registry.counters()[&CLUSTER].clients, 1);
}

#[tokio::test]
async fn eight_logins_run_at_a_time_and_idle_sessions_take_only_one_of_them() {
    let (registry, _stopping) = registry();
    let _entry = enter(&registry, 1);
    let turn = |urgency| registry.login_turn(CLUSTER, LEAVING, urgency);
    let mut turns = vec![turn(Urgency::Idle).await];
    let mut idle = pin!(turn(Urgency::Idle));
    assert!(is_pending(idle.as_mut()).await);
    for _ in 0..7 {
        turns.push(turn(Urgency::Waiting).await);
    }
    let mut waiting = pin!(turn(Urgency::Waiting));
    assert!(is_pending(waiting.as_mut()).await);
    assert!(
        !is_pending(registry.login_turn(CLUSTER, MemberId::from_u128(3), Urgency::Waiting)).await,
        "another member"
    );
    turns.remove(0);
    assert!(is_pending(idle.as_mut()).await, "it came first, but has no request");
    assert!(!is_pending(waiting.as_mut()).await);
}

#[tokio::test]
async fn idle_sessions_are_probed_fifty_times_a_second() {
    let (registry, _stopping) = registry();
    let (entry, now) = (enter(&registry, 1).0, Tick::now());
    let turns: Vec<Tick> = (0..51).map(|_| entry.reserve_idle_probe(now)).collect();
    assert_eq!((turns[0], turns[50]), (now, now + Duration::from_secs(1)));
}
