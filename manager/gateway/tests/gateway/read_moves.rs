//! Sessions of the read-only port when their standby restarts or dies.

use crate::pair::Pair;
use crate::raw::Raw;
use crate::world::eventually;
use pgstead_types::routes::session_list::Obstacle;
use rustix::process::Signal;

async fn is_on_standby(raw: &mut Raw) -> bool {
    raw.value("select pg_is_in_recovery()").await == "t"
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_visit_the_leader_read_only_while_their_standby_restarts() {
    let mut pair = Pair::start().await;
    let address = pair.world.read_only();
    let mut sessions = Vec::new();
    for sql in ["set work_mem = '7MB'", "begin", "select pg_advisory_lock(1)"] {
        let mut raw = pair.raw_at(&address, "").await;
        raw.value(sql).await;
        sessions.push(raw);
    }
    let [idle, open, locking] = &mut sessions[..] else { unreachable!() };
    pair.set_phase(None, |_| {}).await;
    pair.until_report("the transaction is still on the standby", |report| report.on_leaving > 0).await;
    assert!(is_on_standby(open).await);
    open.value("commit").await;
    pair.until_report("the movable sessions have left", |report| report.on_leaving == 0).await;
    assert!(is_on_standby(locking).await, "it stays for as long as it can");
    let mut new = pair.raw_at(&address, "").await;
    for raw in [&mut *idle, &mut *open, &mut new] {
        assert!(!is_on_standby(raw).await);
        assert!(raw.query("create table never (id int)").await[0].is_error("25006"));
    }
    pair.standby.stop(Signal::INT).await;
    let expected =
        format!("57P01: this standby of cluster app left; reconnect ({})", Obstacle::AdvisoryLocks.explain());
    assert_eq!(locking.hear_end().await, expected);

    pair.start_standby().await;
    pair.world.push(|route| route.sessions.change = None).await;
    for raw in [&mut *idle, &mut *open, &mut new] {
        eventually("the session is back on the standby", async || is_on_standby(raw).await).await;
    }
    assert_eq!(idle.value("show work_mem").await, "7MB");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_reader_outlives_a_standby_that_is_dropped_or_dies() {
    let mut pair = Pair::start().await;
    let address = pair.world.read_only();
    let (mut idle, mut open) = (pair.raw_at(&address, "").await, pair.raw_at(&address, "").await);
    idle.value("set work_mem = '7MB'").await;
    open.value("begin").await;
    pair.world.push(|route| route.replicas.clear()).await;
    assert!(open.hear_end().await.contains(Obstacle::OpenTransaction.explain()));
    assert!(!is_on_standby(&mut idle).await);

    // The session returns without a request, and keeps the probe that it made for the return.
    let standby = pair.standby.endpoint();
    pair.world.push(|route| route.replicas = vec![standby]).await;
    let backends = "select count(*) from pg_stat_activity where usename = 'app'";
    eventually("the session has left the leader", async || pair.leader.sql(backends).await == "0").await;
    pair.standby.stop(Signal::QUIT).await;
    eventually("the session is on the leader again", async || pair.leader.sql(backends).await == "1").await;
    assert_eq!(idle.value("show work_mem").await, "7MB");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_moves_twice_without_a_request_is_told_of_both_moves() {
    let mut pair = Pair::start().await;
    let mut idle = pair.raw_at(&pair.world.read_only(), "").await;
    for (replicas, status) in
        [(Vec::new(), "in_hot_standby\0off\0"), (vec![pair.standby.endpoint()], "in_hot_standby\0on\0")]
    {
        pair.world.push(|route| route.replicas = replicas).await;
        while idle.hear().await.expect("the session goes on").body != status.as_bytes() {}
    }
    assert!(is_on_standby(&mut idle).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_has_moved_to_the_leader_ends_instead_of_writing() {
    const WRITE: &str = "create table never (id int)";
    const LIFT: &str = "set default_transaction_read_only = off";
    let mut pair = Pair::start().await;
    let address = pair.world.read_only();
    let mut sessions = Vec::new();
    for (on_standby, on_leader) in [
        ("select 1", format!("begin read write; {WRITE}; commit")),
        ("select 1", format!("{LIFT}; commit; {WRITE}")),
        (LIFT, WRITE.to_string()),
    ] {
        let mut raw = pair.raw_at(&address, "").await;
        raw.value(on_standby).await;
        sessions.push((raw, on_leader));
    }
    pair.world.push(|route| route.replicas.clear()).await;
    let backends = "select count(*) from pg_stat_activity where usename = 'app'";
    eventually("the sessions are on the leader", async || pair.leader.sql(backends).await == "3").await;
    for (mut raw, sql) in sessions {
        raw.say(&[(b'Q', format!("{sql}\0").as_bytes())]).await;
        let end = raw.hear_end().await;
        assert!(end.starts_with("57P01") && end.contains("must stay read-only"), "{sql}: {end}");
    }
    assert_eq!(pair.leader.sql("select to_regclass('never') is null").await, "t");

    // Without a standby, a new connection may write.
    pair.raw_at(&address, "").await.value("begin read write; create table allowed (id int); commit").await;
}
