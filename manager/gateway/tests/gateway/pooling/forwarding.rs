//! Writes on the read-only port reach the leader once, and pooled reads obey their limit on staleness.

use super::failure;
use crate::pair::{Pair, value};
use crate::world::code;

const FORWARD: &str = "-c pgstead.writes=forward";
const IS_STANDBY: &str = "select pg_is_in_recovery()";

#[tokio::test(flavor = "multi_thread")]
async fn each_forwarded_write_lands_once_and_its_session_reads_it() {
    let mut pair = Pair::start().await;
    pair.world.push(|route| route.sessions.spec.forward_writes = true).await;
    // `put` hides its write, so that only the standby's refusal shows it.
    let schema = "set role app; create table writes (n int); \
                  create function write(n int) returns int language plpgsql as $$ begin insert into writes values (n); return n; end $$; \
                  create function put(n int) returns int stable language plpgsql as $$ begin execute reverse(')1$(etirw tceles') using n; return n; end $$";
    pair.leader.sql(schema).await;
    pair.catch_up().await;
    let address = pair.world.read_only();
    let mut raw = pair.raw_at(&address, FORWARD).await;
    assert_eq!(raw.value(&format!("set app.n = '3'; {IS_STANDBY}")).await, "t");
    assert_eq!(raw.value(&format!("begin read only; {IS_STANDBY}; commit")).await, "t");
    assert_eq!(failure(&raw.query("begin read only; select put(0)").await), "25006");
    raw.value("rollback").await;

    // The standby sends two rows before it refuses the third.
    let heard = raw.query("select case when n < 3 then n else put(1) end from generate_series(1, 3) n").await;
    assert_eq!(heard.iter().map(|message| char::from(message.kind)).collect::<String>(), "TDDDCZ");
    raw.value("insert into writes values (2)").await;
    raw.value("select put(current_setting('app.n')::int)").await;
    raw.value("begin").await;
    raw.value("select put(4)").await;
    raw.value("commit").await;
    // The replayed request has a Parse of a named statement.
    pair.catch_up().await;
    let (client, _task) = pair.try_connect(&address, "app", FORWARD).await.unwrap();
    let put = client.prepare("select put($1)").await.unwrap();
    client.query_one(&put, &[&5]).await.unwrap();
    let mut piped = pair.raw_at(&address, FORWARD).await;
    piped.say(&[(b'P', b"s\0select put(6)\0\0\0"), (b'B', b"\0s\0\0\0\0\0\0\0"), (b'E', &[0; 5]), (b'S', b"")]).await;
    assert_eq!(failure(&piped.hear_until_ready().await), "");

    // Postgres 15 refuses all of these with other codes than 25006.
    for call in ["lo_create(0)", "lo_create(77)", "lo_unlink(77)", "pg_current_wal_lsn()", "pg_walfile_name('0/1')"] {
        pair.catch_up().await;
        let mut new = pair.raw_at(&address, FORWARD).await;
        assert_eq!(failure(&new.query(&format!("select {call}")).await), "", "{call}");
    }
    assert_eq!(pair.leader.sql("select count(*) from pg_largeobject_metadata").await, "1");

    // The client has seen a part of this answer, so the request cannot be sent again.
    let (late, _task) = pair.try_connect(&address, "app", FORWARD).await.unwrap();
    let large = "select case when n < 200 then repeat('x', 1000) else put(0)::text end from generate_series(1, 200) n";
    assert_eq!(code(&value(&late, large).await.unwrap_err()), "25006");
    let all = "select string_agg(n::text, '' order by n) from writes";
    assert_eq!(pair.leader.sql(all).await, "123456");

    let mut fresh = pair.raw_at(&address, "-c pgstead.pool=transaction -c pgstead.max_lag=0").await;
    fresh.value("select 1").await;
    pair.standby.sql("select pg_wal_replay_pause()").await;
    let is_paused = async || pair.standby.sql("select pg_get_wal_replay_pause_state()").await == "paused";
    crate::world::eventually("replay has paused", is_paused).await;
    raw.value("select put(7)").await;
    assert_eq!(raw.value(all).await, "1234567");
    assert_eq!(fresh.value(all).await, "1234567");
    assert_eq!(failure(&fresh.query("select put(0)").await), "25006");
    pair.standby.sql("select pg_wal_replay_resume()").await;
    crate::world::eventually("reads return to the standby", async || raw.value(IS_STANDBY).await == "t").await;

    raw.value("select pg_advisory_lock(1)").await;
    assert_eq!(pair.leader.sql("select pg_try_advisory_lock(1)").await, "f");
    raw.value("select put(8)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_begins_no_volatile_routine_and_takes_no_advisory_lock() {
    let mut pair = Pair::start().await;
    pair.world.push(|route| route.sessions.spec.forward_writes = true).await;
    let mut raw = pair.raw_at(&pair.world.read_only(), FORWARD).await;
    assert_eq!(raw.value(IS_STANDBY).await, "t");
    let schema = "set role app; create function acts() returns bool language sql as 'select pg_is_in_recovery()';
        create function reads() returns bool stable language sql as 'select pg_is_in_recovery()';
        create view acting as select acts(); create table stamped (acts bool default acts())";
    pair.leader.sql(schema).await;
    pair.catch_up().await;
    for (sql, is_on_standby) in [
        ("select acts()", "f"),
        ("table acting", "f"),
        ("select pg_is_in_recovery(), pg_try_advisory_xact_lock(7)", "f"),
        ("select reads()", "t"),
        ("select pg_is_in_recovery(), (select acts from stamped)", "t"),
    ] {
        // After a request on the leader, reads stay there until the standby has caught up.
        let mut new = pair.raw_at(&pair.world.read_only(), FORWARD).await;
        assert_eq!(new.value(sql).await, is_on_standby, "{sql}");
    }
}
