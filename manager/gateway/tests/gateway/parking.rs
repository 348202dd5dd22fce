//! The phases before the drain: what the gateway holds, what it reports, and in which order its sessions come back.

use crate::pair::Pair;
use crate::raw::{PROTOCOL_3_0, Raw};
use crate::world::{eventually, soon};
use pgstead_types::Tick;
use pgstead_types::routes::sessions::LeaderPhase;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_long_transaction_is_reported_and_commits_with_the_help_of_a_second_connection() {
    let mut pair = Pair::start().await;
    let (mut long, mut helper, mut preparing) = (pair.raw().await, pair.raw().await, pair.raw().await);
    long.value("begin; create table made (id int)").await;
    // asyncpg prepares a statement without a Sync, which leaves a transaction open.
    preparing.say(&[(b'P', b"one\0select 1\0\0\0"), (b'H', b"")]).await;
    assert_eq!(preparing.hear().await.unwrap().kind, b'1');
    pair.set_phase(Some(LeaderPhase::Announced), |_| {}).await;
    long.value("select pg_sleep(0.3)").await;
    pair.until_report("the transaction is long", |report| report.long_transactions > 0).await;
    assert_eq!(helper.value("select 1").await, "1", "an announcement holds no request");

    pair.set_phase(Some(LeaderPhase::Parking), |_| {}).await;
    helper.say(&[(b'Q', b"select pg_advisory_lock(7)\0")]).await;
    assert_eq!(
        long.value("select count(*) from pg_locks where locktype = 'advisory'").await,
        "0",
        "the request is held"
    );
    pair.until_report("the transaction is still open", |report| report.unparked > 0).await;
    pair.set_phase(Some(LeaderPhase::Announced), |_| {}).await;
    assert!(helper.hear_until_ready().await.iter().any(|message| message.kind == b'D'));
    long.value("commit").await;
    pair.until_report("no transaction is long", |report| report.long_transactions == 0).await;
    pair.move_sessions().await;
    assert_eq!(long.value("select count(*) from made").await, "0");
    assert_eq!(preparing.value("execute one").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_is_never_quiet_has_its_first_probe_before_the_parking() {
    let mut pair = Pair::start().await;
    pair.leader.sql("create table items (); grant all on items to app").await;
    let (mut migration, mut busy) = (pair.raw().await, pair.raw().await);
    busy.value("prepare p as table items").await;
    migration.value("begin; lock table items").await;
    pair.set_phase(Some(LeaderPhase::Announced), |_| {}).await;
    // The probe shows in the server log, because it gives up describing the statement.
    let requests = async {
        while !pair.leader.logged().contains("due to lock timeout") {
            assert_eq!(busy.value("select 1").await, "1");
        }
    };
    soon("the busy session is probed", requests).await;
    migration.value("commit").await;
    pair.move_sessions().await;
    assert_eq!(busy.value("select count(*) from pg_prepared_statements where name = 'p'").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn parking_holds_requests_and_new_connections_for_two_seconds_if_the_routes_stand_still() {
    let mut pair = Pair::start().await;
    let mut held = pair.raw().await;
    let backend = held.value("select pg_backend_pid()").await;
    let mut stalled = Raw::start(&pair.world, &pair.world.read_write(), PROTOCOL_3_0, &[("user", "app")]).await;
    assert_eq!(stalled.hear().await.unwrap().kind, b'R', "this login never goes on, and must not block the parking");
    let began = Tick::now();
    pair.park().await;
    let request = async { (held.value("select pg_backend_pid()").await, Tick::now()) };
    let connection = async { (pair.raw().await, Tick::now()) };
    let ((same_backend, answered_at), (_new, connected_at)) = tokio::join!(request, connection);
    assert_eq!(same_backend, backend);
    assert!(answered_at.min(connected_at).since(began) >= Duration::from_secs(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parking_that_outlasts_the_hold_succeeds_at_a_later_attempt() {
    let mut pair = Pair::start().await;
    let mut slow = pair.raw().await;
    pair.announce().await;
    slow.say(&[(b'Q', b"select pg_sleep(3)\0")]).await;
    let is_running = "select count(*) from pg_stat_activity where query = 'select pg_sleep(3)'";
    eventually("the request runs", async || pair.leader.sql(is_running).await == "1").await;
    let parked = pair.park().await;
    assert!(slow.hear_until_ready().await.iter().any(|message| message.kind == b'D'));
    pair.drain(parked).await;
    pair.publish(parked).await;
    assert_eq!(slow.value("select 1").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_request_can_be_cancelled_and_gets_its_backend_before_the_idle_sessions() {
    let mut pair = Pair::start().await;
    let mut idle = Vec::new();
    for _ in 0..20 {
        idle.push(pair.raw().await);
    }
    let mut waiting = pair.raw().await;
    let parked = pair.park().await;
    pair.drain(parked).await;
    waiting.say(&[(b'Q', b"create table never (id int)\0")]).await;
    waiting.cancel().await;
    assert!(waiting.hear_until_ready().await[0].is_error("57014"));
    waiting.say(&[(b'Q', b"select pg_backend_pid(), to_regclass('never')\0")]).await;
    let drained_at = pair.leader.sql("select now()").await;
    pair.publish(parked).await;
    let row = waiting.hear_until_ready().await.into_iter().find(|message| message.kind == b'D').unwrap();
    assert!(row.body.ends_with(&(-1_i32).to_be_bytes()), "the cancelled request was never sent");
    let backends = format!("from pg_stat_activity where usename = 'app' and backend_start > '{drained_at}'");
    eventually("all sessions have a backend", async || {
        pair.leader.sql(&format!("select count(*) {backends}")).await == "21"
    })
    .await;
    assert_eq!(
        pair.leader.sql(&format!("select pid {backends} order by backend_start limit 1")).await,
        row.first_value()
    );
}

async fn open_idle_sessions(pair: &Pair, count: usize) -> Vec<Raw> {
    let mut sessions = Vec::new();
    for number in 0..count {
        let mut raw = pair.raw().await;
        raw.value(&format!("set app.number = {number}")).await;
        sessions.push(raw);
    }
    let unprobed =
        "select count(*) from pg_stat_activity where usename = 'app' and state_change < backend_start + '1 s'";
    eventually("the idle sessions are probed", async || pair.leader.sql(unprobed).await == "0").await;
    sessions
}

#[tokio::test(flavor = "multi_thread")]
async fn many_idle_sessions_leave_the_leader_before_the_pause() {
    let mut pair = Pair::start().await;
    let mut sessions = open_idle_sessions(&pair, 40).await;
    let backends = "select count(*) from pg_stat_activity where usename = 'app'";
    pair.announce().await;
    eventually("the backends have exited", async || pair.leader.sql(backends).await == "0").await;
    assert_eq!(sessions[7].value("show app.number").await, "7", "a request gets a backend on the old leader");
    pair.world.push(|route| route.sessions.change = None).await;
    eventually("all sessions are back", async || pair.leader.sql(backends).await == "40").await;
    pair.move_sessions().await;
    for (number, raw) in sessions.iter_mut().enumerate() {
        assert_eq!(raw.value("show app.number").await, number.to_string());
    }
}

mod long {
    use super::*;

    /// The shortest of several pauses of one request, from the parking to its answer.
    async fn measure_pause(idle_sessions: usize) -> Duration {
        let mut pair = Pair::start_with(&["max_connections=600"], |_| {}).await;
        let _idle = open_idle_sessions(&pair, idle_sessions).await;
        let (mut raw, mut pauses) = (pair.raw().await, Vec::new());
        let backends = "select count(*) from pg_stat_activity where usename = 'app'";
        for _ in 0..5 {
            eventually("all are attached", async || pair.leader.sql(backends).await == (idle_sessions + 1).to_string())
                .await;
            raw.value("select 1").await;
            pair.announce().await;
            let began = Tick::now();
            let parked = pair.park().await;
            raw.say(&[(b'Q', b"select 1\0")]).await;
            pair.drain(parked).await;
            pair.swap_servers(rustix::process::Signal::INT).await;
            pair.publish(parked).await;
            assert!(raw.hear_until_ready().await.iter().any(|message| message.kind == b'D'));
            pauses.push(Tick::now().since(began));
            pair.start_standby().await;
        }
        pauses.into_iter().min().unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "measures times, so it needs a quiet machine"]
    async fn five_hundred_idle_sessions_add_at_most_a_tenth_to_the_pause() {
        let (alone, crowded) = (measure_pause(0).await, measure_pause(500).await);
        assert!(crowded <= alone.mul_f32(1.1), "{crowded:?} with 500 idle sessions, {alone:?} without");
    }
}
