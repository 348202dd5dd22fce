//! Sessions in a whole switchover: those that go on, and those that end with their reason.

use crate::pair::{Pair, value};
use crate::postgres::PASSWORD;
use crate::raw::Raw;
use crate::world::{code, eventually, soon};
use pgstead_types::routes::session_list::Obstacle;
use pgstead_types::routes::sessions::ParkReport;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Four clients write numbered rows and one reads on the other port, while the leader changes.
async fn write_through(switchovers: usize, moves: usize) {
    let mut pair = Pair::start().await;
    pair.leader
        .sql(
            "create table entries (writer text, number int, primary key (writer, number)); grant all on entries to app",
        )
        .await;
    pair.catch_up().await;
    let goes_on = Arc::new(AtomicBool::new(true));
    let mut writers = Vec::new();
    for writer in 0..4 {
        let (goes_on, (mut client, _)) = (goes_on.clone(), pair.connect().await);
        client.batch_execute(&format!("set app.writer = 'w{writer}'")).await.unwrap();
        let insert = client.prepare("insert into entries values (current_setting('app.writer'), $1)").await.unwrap();
        writers.push(tokio::spawn(async move {
            let mut written = 0_i32;
            while goes_on.load(Ordering::Relaxed) {
                if writer % 2 == 0 {
                    client.execute(&insert, &[&written]).await.unwrap();
                } else {
                    let transaction = client.transaction().await.unwrap();
                    transaction.execute(&insert, &[&written]).await.unwrap();
                    transaction.commit().await.unwrap();
                }
                written += 1;
            }
            written
        }));
    }
    let (reader, _) = pair.try_connect(&pair.world.read_only(), "app", "").await.unwrap();
    let reads = goes_on.clone();
    let reader = tokio::spawn(async move {
        let mut most = 0;
        while reads.load(Ordering::Relaxed) {
            let seen = value(&reader, "select max(number) from entries where writer = 'w0'")
                .await
                .unwrap()
                .parse()
                .unwrap_or(0);
            assert!(seen >= most, "a moved session saw older data: {seen} after {most}");
            most = seen;
        }
    });
    for round in 0..switchovers + moves {
        if round < switchovers {
            pair.switch_over().await
        } else {
            pair.move_sessions().await
        }
        let before = pair.leader.sql("select count(*) from entries").await;
        eventually("the writers go on", async || pair.leader.sql("select count(*) from entries").await != before).await;
    }
    goes_on.store(false, Ordering::Relaxed);
    for (writer, task) in writers.into_iter().enumerate() {
        let written = soon("the writer ends", task).await.unwrap();
        let rows = pair.leader.sql(&format!("select count(*) from entries where writer = 'w{writer}'")).await;
        assert_eq!(rows, written.to_string());
    }
    soon("the reader ends", reader).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_clients_of_both_ports_get_no_error_and_every_row_lands_once() {
    write_through(2, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_cannot_move_ends_at_the_drain_without_a_request() {
    let mut pair = Pair::start().await;
    let address = pair.world.read_write();
    let mut doomed = Vec::new();
    for (sql, obstacle) in [
        ("create temporary table shadow (id int)", Obstacle::TemporaryObjects),
        ("select pg_advisory_lock(1)", Obstacle::AdvisoryLocks),
    ] {
        let mut raw = pair.raw().await;
        raw.value(sql).await;
        doomed.push((raw, obstacle));
    }
    doomed.push((pair.raw_at(&address, "-c pgstead.sessions=cut").await, Obstacle::CutByChoice));
    let replication = [("user", "postgres"), ("database", "postgres"), ("replication", "database")];
    let mut consumer = Raw::log_in(&pair.world, &address, &replication).await;
    let (_by_md5, md5_task) = pair.try_connect(&address, "erp", "").await.unwrap();
    let mut emptied = pair.raw().await;
    emptied.value("create temporary table shadow (id int); drop table shadow").await;

    pair.probe_idle_sessions().await;
    let mut open = pair.raw().await;
    open.value("begin").await;
    doomed.push((open, Obstacle::OpenTransaction));
    pair.drain(ParkReport::default()).await;
    for (mut raw, obstacle) in doomed {
        let expected = format!("57P01: the leader of cluster app changed; reconnect ({})", obstacle.explain());
        assert_eq!(raw.hear_end().await, expected);
    }
    let error = soon("the md5 session ends", md5_task).await.unwrap().unwrap_err();
    assert!(error.as_db_error().unwrap().message().contains(Obstacle::NoLoginKey.explain()), "{error:?}");
    // A consumer of a slot may still have to confirm the last commit, so it stays until the leader is gone.
    assert_eq!(consumer.value("select 1").await, "1");
    pair.publish(ParkReport::default()).await;
    let why = Obstacle::Replication.explain();
    assert_eq!(consumer.hear_end().await, format!("57P01: the leader of cluster app changed; reconnect ({why})"));
    assert_eq!(emptied.value("select 1").await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_login_ends_the_session_and_a_full_leader_is_tried_again() {
    let mut pair = Pair::start_with(&[], |options| options.hold = Duration::from_secs(60)).await;
    let cases = [
        ("expired", "alter role expired valid until '2001-01-01'", "28P01"),
        ("rotated", "alter role rotated password 'another'", "28P01"),
        ("barred", "alter role barred nologin", "28000"),
        ("revoked", "revoke connect on database postgres from revoked", "42501"),
    ];
    let roles = cases.iter().map(|case| case.0).chain(["limited"]);
    let create =
        |role| format!("create role {role} login password '{PASSWORD}'; grant connect on database postgres to {role};");
    pair.leader.sql(&roles.map(create).collect::<String>()).await;
    pair.leader
        .sql("revoke connect on database postgres from public; grant connect on database postgres to pgstead_gateway")
        .await;
    let mut sessions = Vec::new();
    for (role, change, state) in cases {
        let raw = Raw::log_in(&pair.world, &pair.world.read_write(), &[("user", role), ("database", "postgres")]).await;
        pair.leader.sql(change).await;
        sessions.push((raw, state));
    }
    let (limited, _) = pair.try_connect(&pair.world.read_write(), "limited", "").await.unwrap();
    pair.leader.sql("alter role limited connection limit 0").await;
    pair.move_sessions().await;
    for (mut raw, state) in sessions {
        let end = raw.hear_end().await;
        assert!(
            end.starts_with("57P01") && end.contains(Obstacle::LoginRefused.explain()) && end.contains(state),
            "{end}"
        );
    }
    let request = tokio::spawn(async move { value(&limited, "select 1").await });
    eventually("the gateway has tried twice", async || {
        pair.leader.logged().matches("too many connections").count() >= 2
    })
    .await;
    pair.leader.sql("alter role limited connection limit -1").await;
    assert_eq!(soon("the request runs", request).await.unwrap().unwrap(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_without_a_backend_ends_with_its_hold_its_cluster_or_the_gateway() {
    let mut pair = Pair::start_with(&[], |options| options.hold = Duration::from_millis(500)).await;
    let (mut waiting, mut idle) = (pair.raw().await, pair.raw().await);
    let parked = pair.park().await;
    pair.drain(parked).await;
    waiting.say(&[(b'Q', b"select 1\0")]).await;
    assert!(waiting.hear_end().await.contains(Obstacle::NoMember.explain()));
    pair.publish(parked).await;
    assert_eq!(idle.value("select 1").await, "1", "an idle session waits longer than a request");

    // A rollback gives the cluster's addresses to another cluster.
    let parked = pair.park().await;
    pair.drain(parked).await;
    let mut former = pair.world.routes.clusters[0].clone();
    (former.read_write, former.read_only, former.leader) = (String::new(), String::new(), Some(pair.leader.endpoint()));
    former.sessions.change = None;
    pair.world.routes.clusters.push(former);
    pair.world.push(|route| route.cluster = pgstead_types::ClusterId::from_u128(2)).await;
    assert!(idle.hear_end().await.contains(Obstacle::CommitsMayBeLost.explain()));

    pair.publish(parked).await;
    let mut last = pair.raw().await;
    let parked = pair.park().await;
    pair.drain(parked).await;
    soon("the gateway stops", pair.world.gateway.take().unwrap().shutdown()).await;
    assert_eq!(last.hear_end().await, "57P01: the gateway is stopping; reconnect");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_the_spec_apply_without_a_restart() {
    let mut pair = Pair::start().await;
    let mut raw = pair.raw().await;
    pair.world
        .push(|route| {
            (route.sessions.spec.clients_max, route.sessions.spec.pool_wait.0) = (1, Duration::ZERO);
            route.sessions.roles.entry("app".into()).or_default().transactions_per_second = Some(2);
        })
        .await;
    let error = pair.try_connect(&pair.world.read_write(), "app", "").await.expect_err("no second session");
    assert_eq!(code(&error), "53300");
    raw.value("begin").await;
    for _ in 0..10 {
        raw.value("select 'the limit counts only the start of a transaction'").await;
    }
    raw.value("commit").await;
    eventually("a request is refused", async || raw.query("select 1").await[0].is_error("53300")).await;
    pair.world.push(|route| route.sessions.spec.pool_wait.0 = Duration::from_secs(60)).await;
    let began = pgstead_types::Tick::now();
    for _ in 0..4 {
        assert_eq!(raw.value("select 1").await, "1");
    }
    assert!(pgstead_types::Tick::now().since(began) >= Duration::from_secs(1), "the requests waited for their turns");
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "takes a few minutes"]
    async fn a_hundred_switchovers_cause_no_error() {
        super::write_through(100, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_sessions_get_the_slots_of_a_full_server_before_new_clients() {
    let mut pair = Pair::start_with(&["max_connections=43"], |_| {}).await;
    let mut open = Vec::new();
    for _ in 0..38 {
        open.push(pair.raw().await);
    }
    pair.announce().await;
    let parked = pair.park().await;
    pair.drain(parked).await;
    let mut config = tokio_postgres::Config::new();
    let address = pair.world.read_write();
    let (host, port) = address.rsplit_once(':').unwrap();
    config.host(host).port(port.parse().unwrap()).user("app").dbname("postgres").password(crate::postgres::PASSWORD);
    let mut newcomers = tokio::task::JoinSet::new();
    for _ in 0..20 {
        let (config, tls) = (config.clone(), pair.world.tls());
        newcomers.spawn(async move { config.connect(tls).await });
    }
    pair.publish(parked).await;
    let admitted = Vec::from_iter(newcomers.join_all().await.into_iter().flatten());
    assert!((1..=2).contains(&admitted.len()), "{} new clients have got a slot", admitted.len());
    for raw in &mut open {
        raw.value("select 1").await;
    }
}
