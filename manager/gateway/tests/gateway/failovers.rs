//! Idle sessions when their server dies, and the errors that the gateway must not hide.

use crate::pair::Pair;
use crate::raw::Raw;
use crate::world::eventually;
use pgstead_types::routes::session_list::Obstacle;
use pgstead_types::routes::sessions::ParkReport;
use rustix::process::Signal;

async fn session_after(pair: &Pair, sql: &str) -> Raw {
    let mut raw = pair.raw().await;
    raw.value(sql).await;
    raw
}

async fn assert_ends(mut raw: Raw, obstacle: Obstacle) {
    let end = raw.hear_end().await;
    assert!(end.starts_with("57P01") && end.contains(obstacle.explain()), "{obstacle:?}: {end}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_probed_once_it_is_idle_and_then_survives_a_failover() {
    let mut pair = Pair::start().await;
    let mut idle = session_after(&pair, "set app.tenant = '7'; prepare seven as select 7").await;
    let asked_at = idle.value("select now()").await;
    let is_probed = format!(
        "select count(*) from pg_stat_activity where usename = 'app' and state = 'idle' \
         and state_change > '{asked_at}'::timestamptz + '0.9 s' and state_change < now() - interval '0.3 s'"
    );
    eventually("the idle session is probed", async || pair.leader.sql(&is_probed).await == "1").await;
    pair.fail_over().await;
    assert_eq!(
        idle.value("select current_setting('app.tenant') || ' ' || inet_server_port()").await,
        format!("7 {}", pair.leader.port)
    );
    assert_eq!(idle.value("execute seven").await, "7");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_sessions_that_can_have_lost_nothing_survive_the_death_of_their_server() {
    let mut pair = Pair::start().await;
    let mut survivor = session_after(&pair, "set work_mem = '7MB'").await;
    // An immediate shutdown warns each backend's client. After a kill, the backends notice the postmaster's death themselves.
    for signal in [Signal::QUIT, Signal::KILL] {
        let weak = session_after(&pair, "set synchronous_commit = off").await;
        let listener = session_after(&pair, "listen news").await;
        let mut open = pair.raw().await;
        pair.probe_idle_sessions().await;
        open.value("begin").await;
        pair.leader.stop(signal).await;
        assert_ends(weak, Obstacle::CommitsMayBeLost).await;
        assert_ends(listener, Obstacle::Listening).await;
        assert_ends(open, Obstacle::OpenTransaction).await;
        if signal == Signal::QUIT {
            pair.leader.start_again(None).await;
        } else {
            pair.standby.sql("select pg_promote()").await;
            std::mem::swap(&mut pair.leader, &mut pair.standby);
            pair.publish(ParkReport::default()).await;
        }
        assert_eq!(survivor.value("show work_mem").await, "7MB", "{signal:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_that_concern_the_session_and_lost_commits_are_not_hidden() {
    let mut pair = Pair::start().await;
    let mut terminated = pair.raw().await;
    let pid = terminated.value("select pg_backend_pid()").await;
    let (forced, mut unprobed) = (pair.raw().await, pair.raw().await);
    pair.probe_idle_sessions().await;
    pair.leader.sql(&format!("select pg_terminate_backend({pid})")).await;
    assert_eq!(terminated.hear_end().await, "57P01: terminating connection due to administrator command");
    let mut timed_out = session_after(&pair, "set idle_session_timeout = '1600ms'").await;
    assert!(timed_out.hear_end().await.starts_with("57P05"));

    unprobed.value("select 1").await;
    pair.world.push(|route| route.leader = None).await;
    assert_ends(unprobed, Obstacle::UnknownState).await;
    let next = pair.world.routes.clusters[0].epoch.next();
    pair.world.routes.clusters[0].sessions.continuity.as_mut().unwrap().acknowledged_since = next;
    pair.publish(ParkReport::default()).await;
    assert_ends(forced, Obstacle::CommitsMayBeLost).await;
}
