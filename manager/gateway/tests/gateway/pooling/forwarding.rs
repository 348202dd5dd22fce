//! Writes on the read-only port reach the leader once, and pooled reads obey their limit on staleness.

use super::failure;
use crate::pair::{Pair, value};
use crate::world::{code, eventually};

const FORWARD: &str = "-c pgstead.writes=forward";
const IS_STANDBY: &str = "select pg_is_in_recovery()";

#[tokio::test(flavor = "multi_thread")]
async fn each_forwarded_write_lands_once_and_its_session_reads_it() {
    let mut pair = Pair::start().await;
    pair.world.push(|route| route.sessions.spec.forward_writes = true).await;
    let schema = "set role app; create table writes (n int); create sequence numbers; \
                  create function put(n int) returns int language sql as 'insert into writes values (n) returning n'";
    // No first word shows these writes, so only the standby's refusal does.
    let put = |n: &str| format!("with put as (insert into writes values ({n})) select 1");
    pair.leader.sql(schema).await;
    pair.catch_up().await;
    let address = pair.world.read_only();
    let mut raw = pair.raw_at(&address, FORWARD).await;
    assert_eq!(raw.value(&format!("set app.n = '3'; {IS_STANDBY}")).await, "t");
    assert_eq!(raw.value(&format!("begin read only; {IS_STANDBY}; commit")).await, "t");
    assert_eq!(failure(&raw.query(&format!("begin read only; {}", put("0"))).await), "25006");
    raw.value("rollback").await;

    // The standby sends two rows before it refuses the third.
    pair.catch_up().await;
    let mut rows = pair.raw_at(&address, FORWARD).await;
    let heard =
        rows.query("select case when n < 3 then n else nextval('numbers') end from generate_series(1, 3) n").await;
    assert_eq!(heard.iter().map(|message| char::from(message.kind)).collect::<String>(), "TDDDCZ");
    raw.value("select put(last_value::int) from numbers").await;
    raw.value("insert into writes values (2)").await;
    raw.value(&put("current_setting('app.n')::int")).await;
    raw.value("begin").await;
    raw.value("select put(4)").await;
    raw.value("commit").await;
    // The replayed request has a Parse of a named statement.
    pair.catch_up().await;
    let options = format!("{FORWARD} -c log_parameter_max_length_on_error=-1");
    let (client, _task) = pair.try_connect(&address, "app", &options).await.unwrap();
    let prepared = client.prepare(&put("$1")).await.unwrap();
    client.query_one(&prepared, &[&5]).await.unwrap();
    let mut piped = pair.raw_at(&address, FORWARD).await;
    let parse = format!("s\0{}\0\0\0", put("6"));
    piped.say(&[(b'P', parse.as_bytes()), (b'B', b"\0s\0\0\0\0\0\0\0"), (b'E', &[0; 5]), (b'S', b"")]).await;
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
    let large = "select case when n < 200 then repeat('x', 1000) else nextval('numbers')::text end from generate_series(1, 200) n";
    assert_eq!(code(&value(&late, large).await.unwrap_err()), "25006");
    let all = "select string_agg(n::text, '' order by n) from writes";
    assert_eq!(pair.leader.sql(all).await, "123456");

    let mut fresh = pair.raw_at(&address, "-c pgstead.pool=transaction -c pgstead.max_lag=0").await;
    fresh.value("select 1").await;
    pair.standby.sql("select pg_wal_replay_pause()").await;
    let is_paused = async || pair.standby.sql("select pg_get_wal_replay_pause_state()").await == "paused";
    eventually("replay has paused", is_paused).await;
    raw.value("select put(7)").await;
    assert_eq!(raw.value(all).await, "1234567");
    assert_eq!(fresh.value(all).await, "1234567");
    assert_eq!(failure(&fresh.query("select put(0)").await), "25006");
    pair.standby.sql("select pg_wal_replay_resume()").await;
    eventually("reads return to the standby", async || raw.value(IS_STANDBY).await == "t").await;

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

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_begins_nothing_that_reaches_a_volatile_routine_by_another_road() {
    let mut pair = Pair::start().await;
    pair.world.push(|route| route.sessions.spec.forward_writes = true).await;
    let schema = "set role app; create function acts(int) returns bool language sql as 'select pg_is_in_recovery()';
        create view before as select acts(1);
        create function step(bool, int) returns bool language sql as 'select acts($2)';
        create aggregate summed(int) (sfunc = step, stype = bool); create view sums as select summed(1);
        create function any_call(f text) returns bool stable language plpgsql as $$ declare b bool; begin
            execute format('select %I(1)', f) into b; return b; end $$";
    pair.leader.sql(schema).await;
    let runs_on_standby = async |sql| {
        pair.catch_up().await;
        pair.raw_at(&pair.world.read_only(), FORWARD).await.value(sql).await == "t"
    };
    assert!(!runs_on_standby("select any_call('acts')").await);
    assert!(!runs_on_standby("table sums").await);
    assert!(runs_on_standby(IS_STANDBY).await);
    pair.leader.sql("alter view before rename to after").await;
    eventually("the new name is known", async || !runs_on_standby("table after").await).await;
    pair.leader.sql("create operator !! (function = acts, rightarg = int)").await;
    eventually("the operator is known", async || !runs_on_standby("select !! 1").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_within_a_routine_is_not_repeated_on_the_leader() {
    let mut pair = Pair::start().await;
    pair.world.push(|route| route.sessions.spec.forward_writes = true).await;
    let schema = "set role app; create table writes (n int);
        create function write() returns int language sql as 'insert into writes values (1) returning n';
        create function lies() returns int stable language plpgsql as $$ begin
            execute reverse(')(etirw tceles'); return 1; end /* pgstead: plain dynamic SQL */ $$";
    pair.leader.sql(schema).await;
    pair.catch_up().await;
    let mut raw = pair.raw_at(&pair.world.read_only(), FORWARD).await;
    assert_eq!(failure(&raw.query("select lies()").await), "25006");
    raw.value("do $$ begin insert into writes values (2); end $$").await;
    assert_eq!(pair.leader.sql("select sum(n) from writes").await, "2");
}
