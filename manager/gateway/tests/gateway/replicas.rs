//! The read-only port: limits on lag, and standbys that do not answer.

use crate::own_leaves::Connected;
use crate::pair::{Pair, value};
use crate::postgres::Postgres;
use crate::world::{code, eventually};
use pgstead_types::Tick;
use pgstead_types::spec::gateway::PoolMode;
use rustix::process::Signal;
use std::time::Duration;

const ROWS: &str = "select count(*) from notes";

async fn reader(pair: &Pair, options: &str) -> Connected {
    pair.try_connect(&pair.world.read_only(), "app", options).await.unwrap()
}

async fn is_on(client: &tokio_postgres::Client, server: &Postgres) -> bool {
    value(client, "select current_setting('port')").await.unwrap() == server.port.to_string()
}

async fn sample_sessions(server: &Postgres) -> String {
    server.sql("select count(*) from pg_stat_activity where usename = 'pgstead_gateway'").await
}

#[tokio::test]
async fn a_limit_on_lag_gives_no_stale_read() {
    let mut pair = Pair::start().await;
    let (writer, _) = pair.connect().await;
    writer.batch_execute("create table notes (n int)").await.unwrap();
    pair.catch_up().await;
    let (unlimited, _) = reader(&pair, "").await;
    assert!(is_on(&unlimited, &pair.standby).await);
    eventually("no sample is taken without a limit", async || sample_sessions(&pair.leader).await == "0").await;

    let (exact, _) = reader(&pair, "-c pgstead.max_lag=0").await;
    for rows in 1..=10 {
        eventually("the reader is on the standby", async || is_on(&exact, &pair.standby).await).await;
        let mode = if rows % 2 == 0 { "off" } else { "on" };
        let insert = format!("set synchronous_commit = {mode}; insert into notes values (1)");
        writer.batch_execute(&insert).await.unwrap();
        assert_eq!(value(&exact, ROWS).await.unwrap(), rows.to_string(), "synchronous_commit = {mode}");
    }

    // The unflushed WAL of an open transaction does not keep readers from the standby. Samples take no transaction id.
    writer.batch_execute("set synchronous_commit = on; begin; insert into notes values (1)").await.unwrap();
    let snapshot = pair.leader.sql("select pg_current_snapshot()").await;
    let (bounded, _) = reader(&pair, "-c pgstead.max_lag=300ms").await;
    for client in [&exact, &bounded] {
        eventually("the reader is on the standby", async || is_on(client, &pair.standby).await).await;
    }
    assert_eq!(pair.leader.sql("select pg_current_snapshot()").await, snapshot);

    let (locking, _) = reader(&pair, "-c pgstead.max_lag=0").await;
    let lock_on_standby = "select count(pg_advisory_lock(1)) where pg_is_in_recovery()";
    eventually("a reader holds a lock on the standby", async || value(&locking, lock_on_standby).await.unwrap() == "1")
        .await;

    // asyncpg prepares a statement without a Sync.
    let mut preparing = pair.raw_at(&pair.world.read_only(), "-c pgstead.max_lag=0").await;
    eventually("the reader is on the standby", async || preparing.value("select pg_is_in_recovery()").await == "t")
        .await;
    preparing.say(&[(b'P', format!("s\0{ROWS}\0\0\0").as_bytes()), (b'H', b"")]).await;
    assert_eq!(preparing.hear().await.unwrap().kind, b'1');

    pair.standby.sql("select pg_wal_replay_pause()").await;
    let state = "select pg_get_wal_replay_pause_state()";
    eventually("replay is paused", async || pair.standby.sql(state).await == "paused").await;
    writer.batch_execute("commit").await.unwrap();
    let committed = Tick::now();
    preparing.say(&[(b'B', b"\0s\0\0\0\0\0\0\0"), (b'E', &[0; 5]), (b'S', b"")]).await;
    assert_eq!(preparing.hear_until_ready().await.iter().find(|row| row.kind == b'D').unwrap().first_value(), "11");
    drop(preparing);
    assert_eq!(value(&exact, ROWS).await.unwrap(), "11");
    eventually("the bounded reader sees the commit", async || {
        let age = Tick::now().since(committed);
        let rows = value(&bounded, ROWS).await.unwrap();
        assert!(rows == "11" || age <= Duration::from_millis(300), "a read missed a commit that was {age:?} old");
        rows == "11"
    })
    .await;
    assert_eq!(value(&unlimited, ROWS).await.unwrap(), "10");
    assert_eq!(code(&value(&locking, ROWS).await.unwrap_err()), "57P01", "a session that cannot move must not read on");
    let (late, _) = reader(&pair, "-c pgstead.max_lag=0").await;
    for client in [&exact, &bounded, &late] {
        assert!(is_on(client, &pair.leader).await);
        assert_eq!(code(&client.batch_execute("insert into notes values (1)").await.unwrap_err()), "25006");
    }

    pair.standby.sql("select pg_wal_replay_resume()").await;
    for client in [&exact, &bounded, &late] {
        eventually("the reader has returned to the standby", async || is_on(client, &pair.standby).await).await;
        assert_eq!(value(client, ROWS).await.unwrap(), "11");
    }

    // A leader that is about to stop has no sample session. After a switchover, samples go on with the new timeline.
    assert_ne!(sample_sessions(&pair.leader).await, "0");
    pair.announce().await;
    let parked = pair.park().await;
    pair.drain(parked).await;
    eventually("the gateway has left the old leader", async || sample_sessions(&pair.leader).await == "0").await;
    pair.swap_servers(Signal::INT).await;
    pair.publish(parked).await;
    pair.start_standby().await;
    eventually("the reader is on the new standby", async || is_on(&exact, &pair.standby).await).await;
    pair.leader.sql("insert into notes values (1)").await;
    assert_eq!(value(&exact, ROWS).await.unwrap(), "12");
}

#[tokio::test]
async fn without_a_current_leader_only_readers_without_a_limit_are_served() {
    let mut pair = Pair::start_with(&[], |options| options.hold = Duration::from_millis(300)).await;
    let address = pair.world.read_only();
    let refusal = async |pair: &Pair| {
        let connected = pair.try_connect(&address, "app", "-c pgstead.max_lag=0").await;
        let read = match connected {
            Ok((client, _)) => value(&client, "select 1").await,
            Err(error) => Err(error),
        };
        read.err().map(|error| code(&error).to_string())
    };
    let leader = pair.leader.endpoint();
    pair.world.push(|route| route.leader = None).await;
    assert_eq!(refusal(&pair).await.as_deref(), Some("57P03"));
    assert!(is_on(&reader(&pair, "").await.0, &pair.standby).await);

    // The gateway misses a failover: its routes name the old leader, which still runs, and a standby that follows the new one.
    let follower = pair.standby.start_copy().await;
    assert_eq!(pair.standby.sql("select pg_promote()").await, "t");
    let timeline = "select received_tli from pg_stat_wal_receiver where status = 'streaming'";
    eventually("the standby follows the new leader", async || follower.sql(timeline).await == "2").await;
    pair.world.push(|route| (route.leader, route.replicas) = (Some(leader), vec![follower.endpoint()])).await;
    eventually("the gateway distrusts the old leader", async || refusal(&pair).await.as_deref() == Some("57P03")).await;
    assert!(is_on(&reader(&pair, "").await.0, &follower).await);
}

#[tokio::test]
async fn a_pooled_reader_moves_to_a_new_standby_that_lagged_at_first() {
    let mut pair = Pair::start().await;
    pair.world.push(|route| route.sessions.spec.pool = PoolMode::Transaction).await;
    let other = pair.leader.start_copy().await;
    other.sql("select pg_wal_replay_pause()").await;
    eventually("replay is paused", async || other.sql("select pg_get_wal_replay_pause_state()").await == "paused")
        .await;
    pair.connect().await.0.batch_execute("create table notes (n int)").await.unwrap();
    pair.catch_up().await;
    let readers = [reader(&pair, "").await.0, reader(&pair, "").await.0];
    for client in &readers {
        assert_eq!(value(client, ROWS).await.unwrap(), "0");
    }
    pair.world.push(|route| route.replicas.push(other.endpoint())).await;
    for client in &readers {
        assert!(is_on(client, &pair.standby).await, "the new standby lacks what the session has seen");
    }
    other.sql("select pg_wal_replay_resume()").await;
    eventually("each standby has a reader", async || {
        is_on(&readers[0], &other).await != is_on(&readers[1], &other).await
    })
    .await;
}

#[tokio::test]
async fn a_frozen_standby_gets_no_sessions_until_it_answers() {
    let mut pair = Pair::start().await;
    let other = pair.leader.start_copy().await;
    let address = pair.world.read_only();
    for _ in 0..5 {
        assert_eq!(code(&pair.try_connect(&address, "unknown", "").await.unwrap_err()), "28P01");
    }
    assert!(is_on(&reader(&pair, "").await.0, &pair.standby).await, "failed logins are not the standby's fault");

    // The sessions on the other standby stay open, so the frozen one has the fewest, and would be tried first each time.
    pair.world.push(|route| route.replicas.push(other.endpoint())).await;
    pair.standby.signal(Signal::STOP);
    let (mut sessions, mut times) = (Vec::new(), Vec::new());
    for _ in 0..20 {
        let began = Tick::now();
        sessions.push(pair.try_connect(&address, "app", "").await);
        times.push(Tick::now().since(began));
    }
    pair.standby.signal(Signal::CONT);
    // Without the breaker, every connection after the first would wait over 300 ms for the frozen standby.
    assert!(times[1..].iter().filter(|took| **took < Duration::from_millis(300)).count() >= 10, "{times:?}");
    for session in &sessions {
        assert!(is_on(&session.as_ref().unwrap().0, &other).await);
    }
    eventually("the standby serves again", async || is_on(&reader(&pair, "").await.0, &pair.standby).await).await;
}
