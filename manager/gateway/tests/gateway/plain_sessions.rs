//! A session that never moves must behave as it does without a gateway.

use crate::pair::Pair;
use crate::world::eventually;
use pgstead_types::Tick;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_terminate_within_a_transaction_reaches_postgres() {
    let pair = Pair::start().await;
    let mut raw = pair.raw().await;
    let pid = raw.value("begin; select pg_backend_pid()").await;
    let abandoned = "select sessions_abandoned from pg_stat_database where datname = 'postgres'";
    let before = pair.leader.sql(abandoned).await;
    raw.say(&[(b'X', b"")]).await;
    assert_eq!(raw.hear_end().await, "");
    // A backend leaves the view before it stores its statistics.
    let process = std::path::Path::new("/proc").join(pid);
    eventually("the backend has exited", async || !process.exists()).await;
    assert_eq!(pair.leader.sql(abandoned).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_probe_delays_no_other_session_and_loses_no_request() {
    let pair = Pair::start().await;
    pair.leader.sql("create table last (id int); alter role app superuser").await;
    let mut locker = pair.raw().await;
    locker.value("begin; lock table pg_catalog.pg_policy").await;
    let mut reading = pair.raw().await;
    let waits = "select count(*) from pg_stat_activity where usename = 'app' and wait_event_type = 'Lock'";
    eventually("a probe waits for the catalog", async || pair.leader.sql(waits).await == "1").await;

    let mut other = pair.raw().await;
    let is_due = format!("select now() > '{}'::timestamptz + '1.8 s'", other.value("select now()").await);
    eventually("the other probe waits for the first", async || pair.leader.sql(&is_due).await == "t").await;
    let asked_at = Tick::now();
    assert_eq!(other.value("select 1").await, "1");
    assert!(Tick::now().since(asked_at) < Duration::from_secs(2), "the catalog's limit is 5 s");

    reading.say(&[(b'Q', b"insert into last values (1)\0"), (b'X', b"")]).await;
    drop(reading);
    other.value("select 1").await;
    locker.value("commit").await;
    eventually("the last request has run", async || pair.leader.sql("select count(*) from last").await == "1").await;
}
