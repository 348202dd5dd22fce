//! Nothing passes from one pooled client to another, and each keeps its own state. A pool of one backend would show every leak.

use super::migrations::{execute, prepare};
use super::state::{HIDDEN, hidden};
use super::{PID, client, client_with, failure, pooled, send};
use crate::world::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_value_hides_the_default_of_the_login() {
    let routine =
        "create function give_up() returns text language sql as $$ select set_config('app.admin', '', false) $$";
    let cluster = pooled(1, routine).await;
    let check = async |parameters: &[(&str, &str)]| {
        let (mut ann, mut bob) = (client_with(&cluster, parameters).await, client_with(&cluster, parameters).await);
        ann.value("select give_up()").await;
        assert_eq!(bob.value("show app.admin").await, "on");
        assert_eq!(ann.value("show app.admin").await, "");
    };
    check(&[("options", "-c app.admin=on")]).await;
    cluster.postgres.sql("alter database postgres set app.admin = 'on'").await;
    check(&[("options", "-c app.other=1")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_plan_keeps_the_time_zone_of_another_client() {
    let routine = "create function start() returns numeric language plpgsql as $$ begin \
                   return extract(epoch from timestamptz '1970-01-02') / 3600; end $$";
    let cluster = pooled(1, routine).await;
    for opening in ["set", "begin; set local"] {
        client(&cluster).await.value("select start()").await;
        for (zone, hours) in [("Asia/Tokyo", "15"), ("America/Los_Angeles", "32"), ("UTC", "24")] {
            let mut raw = client(&cluster).await;
            raw.value(&format!("{opening} timezone = '{zone}'")).await;
            assert_eq!(raw.value("select start()::int").await, hours, "{opening}");
            raw.value("commit").await;
        }
        // The contract excepts the first transaction of a pool with a local setting.
        client(&cluster).await.value("begin; set local work_mem = '5MB'; commit").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_that_cannot_be_read_pins_its_clients_and_is_not_asked_in_a_loop() {
    let cluster = pooled(1, "reset role; revoke select on pg_policy from public").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    let pid = ann.value(PID).await;
    assert_ne!(pid, bob.value(PID).await);
    let is_quiet = format!("select now() - state_change > '0.5s' from pg_stat_activity where pid = {pid}");
    super::until(&cluster, &is_quiet, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_plan_keeps_a_local_setting_with_a_computed_name() {
    let routine =
        "create function mine() returns text language sql immutable as $$ select current_setting('app.tenant') $$";
    let cluster = pooled(1, routine).await;
    let mut clients = [("a", client(&cluster).await), ("b", client(&cluster).await)];
    for turn in 0..6 {
        let (tenant, raw) = &mut clients[turn % 2];
        let claims = format!(r#"json_each_text('{{"app.tenant": "{tenant}"}}')"#);
        raw.value(&format!("begin; select set_config(key, value, true) from {claims}")).await;
        if turn < 2 {
            prepare(raw, "read", "select mine()").await;
        }
        assert_eq!(execute(raw, "read").await, *tenant);
        raw.value("commit").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_with_equal_settings_share_their_plans() {
    let routine = "create function planned_at() returns timestamptz language plpgsql immutable as 'begin return clock_timestamp(); end';
        create function read() returns timestamptz language plpgsql as 'begin return (select planned_at() from pg_am limit 1); end'";
    let cluster = pooled(1, routine).await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    assert_eq!(bob.value("select read()").await, ann.value("select read()").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn dynamic_sql_keeps_its_locks_and_settings() {
    let routines = "create function run(text) returns void language plpgsql as $$ begin execute reverse($1); end $$;
        create function enter(t text) returns void language plpgsql as $$ begin
            execute 'SET search_path = public; ' || 'SET app.tenant = ' || quote_literal(t); end $$";
    let cluster = pooled(1, routines).await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    bob.value(&hidden("select 1")).await;
    ann.value("select enter('a')").await;
    ann.value(&hidden("set work_mem = '9MB'")).await;
    assert_eq!(bob.value("show work_mem").await, "4MB");
    assert_eq!(ann.value("select current_setting('work_mem') || current_setting('app.tenant')").await, "9MBa");
    ann.value(&hidden("select pg_advisory_lock(5)")).await;
    assert_eq!(bob.value("select pg_try_advisory_xact_lock(5)").await, "f");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_client_sees_the_temporary_table_or_the_cursor_of_another() {
    let cluster = pooled(1, HIDDEN).await;
    let mut bob = client(&cluster).await;
    bob.value(&hidden("select 1")).await;
    let count =
        "select (select count(*) from pg_class where relnamespace = pg_my_temp_schema()) + count(*) from pg_cursors";
    bob.value(count).await;
    let mut ann = client(&cluster).await;
    ann.value("explain analyze create temp table t as select 1").await;
    assert_eq!([bob.value(count).await, ann.value(count).await], ["0", "1"]);
    for sql in ["create temp table t ()", "declare c cursor with hold for select 1"] {
        let mut eve = client(&cluster).await;
        eve.value(&hidden(sql)).await;
        assert_eq!(bob.value(count).await, "0", "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_client_of_a_database_with_a_login_trigger_has_its_own_backend() {
    let cluster = pooled(1, "").await;
    let mut earlier = client(&cluster).await;
    // The oldest Postgres has no such triggers. It ignores this row, which the gateway reads as a newer one would give it.
    let trigger = "create function greet() returns event_trigger language plpgsql as 'begin end';
        create event trigger greet on sql_drop execute function greet(); update pg_event_trigger set evtevent = 'login'";
    cluster.postgres.sql(trigger).await;
    send(&mut earlier, "select 1").await;
    assert!(earlier.hear_end().await.contains("login trigger"));
    // The last login is trusted for a second.
    let is_served = async || failure(&client(&cluster).await.query("select 1").await).is_empty();
    eventually("a new client is served", is_served).await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    assert_ne!(ann.value(PID).await, bob.value(PID).await);

    cluster.postgres.sql("alter event trigger greet disable").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    assert_eq!(ann.value(PID).await, bob.value(PID).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_without_clients_can_be_copied_and_dropped() {
    let cluster = pooled(1, "reset role; alter role app createdb").await;
    let mut admin = client(&cluster).await;
    admin.value("create database test").await;
    for sql in ["create database copy template test", "drop database test"] {
        client_with(&cluster, &[("database", "test")]).await.value("select 1").await;
        admin.value(sql).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn code_that_keeps_data_by_backend_is_reported_and_a_cleared_routine_is_not() {
    let code = "create table tenants (pid int, tenant text); create view own as select * from tenants where pid = pg_backend_pid(); \
        create function enter(text) returns void language sql as 'insert into tenants values (PG_BACKEND_PID(), $1)'; \
        create function trace() returns int language sql as E'-- pgstead: no data by backend\\nselect pg_backend_pid()'; \
        create function others() returns bigint language sql as 'select count(*) from pg_stat_activity where pid <> pg_backend_pid()'";
    let cluster = pooled(1, code).await;
    client(&cluster).await.value("select trace()").await;
    let named = || cluster.world.daemon.as_ref().unwrap().last_heard()["keyed_by_backend"][0]["routines"].clone();
    eventually("the gateway names the code", async || named() == serde_json::json!(["enter", "own"])).await;
}
