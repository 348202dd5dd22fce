//! A full pool and a flooding role delay requests within their bounds, and no other role.

use super::{PID, client, client_with, failure, pooled, send, until};
use crate::postgres::PASSWORD;
use crate::raw::Raw;
use pgstead_types::Tick;
use pgstead_types::spec::gateway::RoleLimits;
use pgstead_types::wait::Wait;
use std::time::Duration;
use tokio::task::JoinSet;

const BACKENDS: &str = "select count(*) from pg_stat_activity where usename = 'app'";

#[tokio::test(flavor = "multi_thread")]
async fn a_full_pool_fails_the_request_and_keeps_the_session() {
    let mut cluster = pooled(1, "create table writes (n int)").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    ann.value("begin").await;
    send(&mut bob, "insert into writes values (1)").await;
    bob.cancel().await;
    assert_eq!(failure(&bob.hear_until_ready().await), "57014");
    cluster.world.push(|route| route.sessions.spec.pool_wait = Wait(Duration::from_millis(50))).await;
    assert_eq!(failure(&bob.query("insert into writes values (2)").await), "53300");
    assert_eq!(ann.value("select count(*) from writes").await, "0", "the cancel did not hit this client");

    cluster.world.push(|route| route.sessions.spec.pool_wait = Wait(Duration::from_secs(100))).await;
    send(&mut bob, "insert into writes values (3)").await;
    cluster.world.push(|route| route.sessions.spec.pool_size = 2).await;
    assert_eq!(failure(&bob.hear_until_ready().await), "");
    assert_eq!(ann.value("commit; select sum(n) from writes").await, "3");
    cluster.world.push(|route| route.sessions.spec.pool_size = 1).await;
    until(&cluster, BACKENDS, "1").await;

    // Clients with other start-up packets take the one slot in turn.
    let (mut varied, mut clients) = (JoinSet::new(), Vec::new());
    for size in 1..=6 {
        clients.push((size, client_with(&cluster, &[("work_mem", &format!("{size}MB"))]).await));
    }
    for (size, mut raw) in clients {
        varied.spawn(async move {
            for _ in 0..3 {
                assert_eq!(raw.value("show work_mem").await, format!("{size}MB"));
                assert_eq!(raw.value(BACKENDS).await, "1");
            }
        });
    }
    varied.join_all().await;

    // A pool that is larger than the role's limit in Postgres queues for the backends that it has.
    let pid = ann.value(&format!("begin; {PID}")).await;
    cluster.postgres.sql("alter role app connection limit 1").await;
    cluster.world.push(|route| route.sessions.spec.pool_size = 5).await;
    send(&mut bob, PID).await;
    let is_refused = async || cluster.postgres.logged().contains("too many connections for role");
    crate::world::eventually("Postgres has refused a login", is_refused).await;
    ann.value("commit").await;
    assert_eq!(bob.hear_until_ready().await[1].first_value(), pid);

    // An open session outlives its password until it needs a new backend.
    assert_eq!(ann.value(&format!("begin; {PID}")).await, pid);
    cluster.postgres.sql("alter role app connection limit -1 password 'another'").await;
    send(&mut bob, PID).await;
    let end = bob.hear_end().await;
    assert!(end.starts_with("57P01") && end.contains("28P01"), "{end}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flooding_role_is_held_to_its_limits_and_another_role_is_served() {
    const RATE: u32 = 20;
    let mut cluster = pooled(4, "").await;
    cluster.postgres.sql(&format!("create role calm login password '{PASSWORD}'")).await;
    let limits = RoleLimits { pool: None, pool_size: Some(2), transactions_per_second: Some(RATE) };
    cluster.world.push(|route| route.sessions.roles.extend([("app".to_string(), limits)])).await;
    let mut calm = client_with(&cluster, &[("user", "calm")]).await;
    calm.value("select pg_advisory_lock(1)").await;
    let mut clients = Vec::new();
    for _ in 0..10 {
        clients.push(client(&cluster).await);
    }
    let (began, mut flood) = (Tick::now(), JoinSet::new());
    for mut raw in clients {
        flood.spawn(async move {
            for _ in 0..4 {
                raw.value("select pg_advisory_xact_lock_shared(1)").await;
            }
        });
    }
    // The flood is stuck on all its backends, with more requests in its queue.
    until(&cluster, "select count(*) from pg_locks where not granted", "2").await;
    let mut newcomer = client_with(&cluster, &[("user", "calm")]).await;
    assert_eq!(newcomer.value(BACKENDS).await, "2");
    calm.value("select pg_advisory_unlock(1)").await;
    flood.join_all().await;
    let took = Tick::now().since(began);
    assert!(took >= Duration::from_secs(1), "{RATE} transactions at once and {RATE} more took {took:?}");
}

/// A COPY fails, and the client goes on without a Sync. The gateway cannot know whether Postgres runs the query.
async fn lose_track(raw: &mut Raw) {
    let messages: [(u8, &[u8]); 7] = [
        (b'P', b"\0copy numbers from stdin\0\0\0"),
        (b'B', b"\0\0\0\0\0\0\0\0"),
        (b'E', b"\0\0\0\0\0"),
        (b'S', b""),
        (b'd', b"x\n"),
        (b'c', b""),
        (b'Q', b"select 1\0"),
    ];
    raw.say(&messages).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_with_a_pool_or_a_limit_ends_when_the_gateway_loses_track_of_its_answers() {
    const END: &str = "08P01: the gateway cannot match the server's answers to this session's requests; reconnect";
    let mut cluster = pooled(1, "create table numbers (n int)").await;
    for sql in ["select 1", "select setseed(0)"] {
        let mut raw = client(&cluster).await;
        raw.value(sql).await;
        raw.value("begin").await;
        lose_track(&mut raw).await;
        assert_eq!(raw.hear_end().await, END, "after {sql}");
    }

    let unpooled = [("options", "-c pgstead.pool=session")];
    let mut plain = client_with(&cluster, &unpooled).await;
    lose_track(&mut plain).await;
    plain.say(&[(b'S', b"")]).await;
    assert_eq!(failure(&plain.hear_until_ready().await), "22P02");
    assert_eq!(plain.value("select 7").await, "7");

    let limits = RoleLimits { pool: None, pool_size: None, transactions_per_second: Some(1000) };
    cluster.world.push(|route| route.sessions.roles.extend([("app".to_string(), limits)])).await;
    assert_eq!(plain.hear_end().await, END, "a new limit could not apply");
    let mut limited = client_with(&cluster, &unpooled).await;
    lose_track(&mut limited).await;
    assert_eq!(limited.hear_end().await, END);
}
