//! Routines that the gateway cannot know or read never give a client an older value, or another client's plan.

use super::{PID, client, failure, pooled, until};
use crate::raw::Raw;

const TENANT: &str = "select current_setting('app.tenant', true)";

pub async fn prepare(raw: &mut Raw, name: &str, sql: &str) {
    raw.say(&[(b'P', format!("{name}\0{sql}\0\0\0").as_bytes()), (b'S', b"")]).await;
    assert_eq!(failure(&raw.hear_until_ready().await), "", "{sql}");
}

/// Runs a prepared statement without parameters, and returns its first value.
pub async fn execute(raw: &mut Raw, name: &str) -> String {
    raw.say(&[(b'B', format!("\0{name}\0\0\0\0\0\0\0").as_bytes()), (b'E', &[0; 5]), (b'S', b"")]).await;
    raw.hear_until_ready().await.iter().find(|message| message.kind == b'D').unwrap().first_value()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_that_is_newer_than_the_catalog_keeps_its_settings_and_locks() {
    let cluster = pooled(1, "").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    assert_eq!(failure(&ann.query("select enter('early')").await), "42883");
    let routines =
        "create function enter(t text) returns text language sql as $$ select set_config('app.tenant', t, false) $$;
        create function claim() returns bool language sql as 'select pg_try_advisory_lock(1)'";
    cluster.postgres.sql(routines).await;
    for tenant in ["a", "b"] {
        prepare(&mut ann, tenant, &format!("select enter('{tenant}')")).await;
    }
    for tenant in ["a", "b", "a"] {
        execute(&mut ann, tenant).await;
        bob.value("select 1").await;
        assert_eq!(ann.value(TENANT).await, tenant);
    }
    assert_eq!([ann.value("select claim()").await, bob.value("select claim()").await], ["t", "f"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_change_of_a_clients_setting_is_never_undone() {
    let cluster = pooled(1, super::state::HIDDEN).await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    ann.value("set app.tenant = 'first'; set search_path = first, public; select run('1 tceles')").await;
    for (name, value) in
        [("app.tenant", "second"), ("search_path", "public"), ("timezone", "Japan"), ("app.tenant", "")]
    {
        let hidden: String = format!("select set_config('{name}', '{value}', false)").chars().rev().collect();
        ann.value(&format!("select run($x${hidden}$x$)")).await;
        bob.value("select 1").await;
        assert_eq!(ann.value(&format!("show {name}")).await, value, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_has_the_triggers_of_its_partitions_and_of_its_cascades() {
    let schema = "create table orders (id int) partition by list (id); create table part partition of orders default;
        create table customers (id int primary key); create table lines (id int references customers on delete cascade);
        insert into customers values (1); insert into lines values (1);
        create function note_order() returns trigger language plpgsql as $$ begin set app.ordered = 'new'; return null; end $$;
        create function note_line() returns trigger language plpgsql as $$ begin set app.line = 'gone'; return null; end $$;
        create trigger noted after insert on part for each row execute function note_order();
        create trigger noted after delete on lines for each row execute function note_line()";
    let cluster = pooled(1, schema).await;
    let mut bob = client(&cluster).await;
    for (write, name, value) in
        [("insert into orders select 2", "app.ordered", "new"), ("delete from customers", "app.line", "gone")]
    {
        let mut ann = client(&cluster).await;
        ann.value(write).await;
        bob.value("select 1").await;
        assert_eq!(ann.value(&format!("show {name}")).await, value);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_plan_passes_between_tenants() {
    let schema = "create function mine() returns text language sql immutable as $$ select current_setting('app.tenant') $$;
        create function inside() returns text language plpgsql as 'begin return (select mine() from pg_class limit 1); end'";
    for scope in ["session", "local"] {
        let cluster = pooled(1, schema).await;
        let mut clients = [("a", client(&cluster).await), ("b", client(&cluster).await)];
        for (tenant, raw) in &mut clients {
            raw.value(&format!("set {scope} app.tenant = {tenant}")).await;
            prepare(raw, "read", "select mine() || inside()").await;
        }
        for turn in 0..6 {
            let (tenant, raw) = &mut clients[turn % 2];
            if scope == "local" {
                raw.value(&format!("begin; select set_config('app.tenant', '{tenant}', true)")).await;
            }
            assert_eq!(execute(raw, "read").await, tenant.repeat(2), "{scope}");
            raw.value(if scope == "local" { "commit" } else { "" }).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_local_setting_of_an_extension_ends_no_other_client() {
    let search = "reset role; create extension pg_trgm; create function search(q text) returns real language plpgsql as $$ begin
        perform set_config('pg_trgm.similarity_threshold', '0.5', true); if q = '' then return 0; end if; return similarity(q, 'a'); end $$";
    let cluster = pooled(1, search).await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    ann.value("select search('')").await;
    bob.value("set work_mem = '5MB'").await;
    ann.value("select search('a')").await;
    assert_eq!(bob.value("show work_mem").await, "5MB");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_probe_pins_a_client_only_until_one_succeeds() {
    let cluster = pooled(1, "").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    for change in ["set statement_timeout = 1", "select set_config('app.big', repeat('x', 1100000), false) is null"] {
        ann.value(change).await;
        bob.value("select 1").await;
        // The client's own statements can time out too.
        while !failure(&ann.query("reset all").await).is_empty() {}
        assert_eq!(ann.value(PID).await, bob.value(PID).await, "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pinned_backends_beyond_their_bound_keep_their_slots() {
    let mut cluster = pooled(1, "").await;
    cluster.world.push(|route| route.sessions.spec.pool_wait = "2s".parse().unwrap()).await;
    let mut listeners = Vec::new();
    for _ in 0..6 {
        listeners.push(client(&cluster).await);
    }
    for listener in &mut listeners[..5] {
        listener.value("listen news").await;
    }
    assert_eq!(failure(&listeners[5].query("listen news").await), "53300");
    listeners.remove(4);
    until(&cluster, "select count(*) from pg_stat_activity where usename = 'app'", "4").await;
    listeners[4].value("listen news").await;
}
