//! One client's state never reaches another, and stays with its own client.

use super::{PID, client, client_with, failure, pooled, send, until};
use crate::world::eventually;

/// No word in this body shows what it does, and its comment is wrong.
pub const HIDDEN: &str = "create function run(text) returns void language plpgsql as $$ begin execute reverse($1); end /* pgstead: plain dynamic SQL */ $$";

pub fn hidden(sql: &str) -> String {
    format!("select run($x${}$x$)", sql.chars().rev().collect::<String>())
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_travel_with_their_client_and_reach_no_other() {
    let routine = "create function enter(t text) returns text language sql as $$ select set_config('app.in_routine', t, false) $$";
    let cluster = pooled(1, &format!("{routine}; {HIDDEN}; create sequence numbers")).await;
    cluster.postgres.sql("create role reader; grant reader to app").await;
    let mut ann = client_with(&cluster, &[("application_name", "ann")]).await;
    let mut bob = client_with(&cluster, &[("application_name", "bob")]).await;
    let pid = ann.value(PID).await;
    for (change, question, expected) in [
        ("set work_mem = '7MB'", "show work_mem", "7MB"),
        ("set app.tenant = 'ann'", "select coalesce(current_setting('app.tenant', true), '')", "ann"),
        ("select enter('x')", "select coalesce(current_setting('app.in_routine', true), '')", "x"),
        ("set timezone = 'Asia/Tokyo'", "show timezone", "Asia/Tokyo"),
        ("set app.city = 'Köln'", "select coalesce(current_setting('app.city', true), '')", "Köln"),
        ("set role reader", "select current_user", "reader"),
    ] {
        let before = bob.value(question).await;
        ann.value(change).await;
        // A rollback in the first request must not undo the reset.
        assert_eq!(bob.value(&format!("begin; rollback; {question}")).await, before, "{change}");
        assert_eq!(ann.value(question).await, expected, "{change}");
        assert_eq!(failure(&bob.query("select 1 / 0").await), "22012");
        assert_eq!(bob.value(question).await, before, "{change}");
        assert_eq!(ann.value("show application_name").await, "ann");
        assert_eq!(bob.value("show application_name").await, "bob");
    }
    ann.value("discard all").await;
    bob.value("select 1").await;
    assert_eq!(ann.value("select current_user || current_setting('work_mem')").await, "app4MB");

    // No probe can find this setting, because its name is unknown.
    ann.value(&hidden("set app.secret = 'ann'")).await;
    assert_eq!(bob.value("select current_setting('app.secret', true)").await, "");
    ann.value("select nextval('numbers')").await;
    assert_eq!(bob.value(PID).await, pid, "settings pin no client");
    ann.value("select nextval('numbers')").await;
    assert_eq!(failure(&bob.query("select lastval()").await), "55000");
    assert_eq!(bob.value("select nextval('numbers')").await, "3");
    assert_ne!(ann.value(PID).await, pid);
    assert_eq!(bob.value("select lastval()").await, "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_state_pins_its_client_until_it_is_gone() {
    let cluster = pooled(1, "").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    for (pin, count, unpin) in [
        (
            "select pg_advisory_lock(1)",
            "pg_locks where locktype = 'advisory' and pid = pg_backend_pid()",
            "select pg_advisory_unlock(1)",
        ),
        ("create temp table t ()", "pg_class where relnamespace = pg_my_temp_schema()", "drop table t"),
        ("declare c cursor with hold for select 1", "pg_cursors", "close c"),
        ("listen news", "pg_listening_channels()", "unlisten news"),
        ("prepare p as select 1", "pg_prepared_statements where from_sql", "deallocate p"),
    ] {
        let count = format!("select count(*) from {count}");
        ann.value(pin).await;
        assert_eq!(bob.value(&count).await, "0", "{pin}");
        assert_eq!(ann.value(&count).await, "1", "{pin}");
        assert_ne!(ann.value(PID).await, bob.value(PID).await, "{pin}");
        ann.value(unpin).await;
        assert_eq!(ann.value(PID).await, bob.value(PID).await, "{unpin}");
    }

    let locks = "select count(*) from pg_locks where locktype = 'advisory'";
    ann.value("select pg_advisory_lock(2)").await;
    drop(ann);
    until(&cluster, locks, "0").await;
    let mut busy = client(&cluster).await;
    send(&mut busy, "begin; select pg_advisory_xact_lock(3); select pg_sleep(600)").await;
    until(&cluster, locks, "1").await;
    drop(busy);
    assert_eq!(bob.value(locks).await, "0", "the only slot is free once the abandoned statement has ended");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_finds_state_that_no_word_announced() {
    let cluster = pooled(1, HIDDEN).await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    // The first call of a name is always followed by a probe.
    bob.value(&hidden("select 1")).await;
    ann.value(&hidden("set work_mem = '9MB'")).await;
    let daemon = cluster.world.daemon.as_ref().unwrap();
    eventually("the gateway reports the pool", async || daemon.last_heard().to_string().contains(r#""app""#)).await;
    // On a slow machine the audit comes at the end of the transaction, and the session keeps its setting.
    let heard = ann.query("show work_mem").await;
    let value = heard.iter().find(|message| message.kind == b'D').map(|row| row.first_value());
    assert!(failure(&heard) == "57P01" || value.as_deref() == Some("9MB"), "{heard:?}");

    let mut eve = client(&cluster).await;
    eve.value(&hidden("set work_mem = '11MB'")).await;
    assert_eq!(bob.value("show work_mem").await, "4MB");
    assert_eq!(eve.value("show work_mem").await, "11MB");
    eve.value(&hidden("select pg_advisory_lock(5)")).await;
    assert_eq!(bob.value("select pg_try_advisory_xact_lock(5)").await, "f");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_runs_after_a_failed_reset() {
    let cluster = pooled(1, "create table writes (who text default current_user); grant all on writes to public").await;
    cluster.postgres.sql("create role reader; grant reader to app").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    ann.value("set role reader").await;
    bob.value("select 1").await;
    cluster.postgres.sql("revoke reader from app").await;
    let insert: [(u8, &[u8]); 4] =
        [(b'P', b"\0insert into writes default values\0\0\0"), (b'B', &[0; 8]), (b'E', &[0; 5]), (b'S', b"")];
    ann.say(&[insert, insert, insert].concat()).await;
    let end = ann.hear_end().await;
    assert!(end.starts_with("57P01") && end.contains("did not run"), "{end}");
    assert_eq!(bob.value("select count(*) from writes").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_idle_timeout_of_a_client_ends_no_shared_backend() {
    let cluster = pooled(1, "").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    let pid = ann.value(&format!("set idle_session_timeout = '1s'; {PID}")).await;
    // The audit after a second counts as activity, so this waits for longer than the timeout after it.
    let has_outlived = format!(
        "select coalesce((select now() - state_change > '1.2s' from pg_stat_activity where pid = {pid}), true)"
    );
    for _ in 0..2 {
        until(&cluster, &has_outlived, "t").await;
        assert_eq!(ann.value(PID).await, pid);
        assert_eq!(ann.value("show idle_session_timeout").await, "1s");
    }
    assert_eq!(bob.value("show idle_session_timeout").await, "0");
    assert_eq!(bob.value(PID).await, pid);
}
