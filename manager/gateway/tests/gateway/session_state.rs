//! The state that a moved session keeps, the state that ends it, and the traces of the probe.

use crate::pair::Pair;
use crate::raw::{Message, Raw};
use pgstead_types::routes::session_list::Obstacle;

const SYNC: (u8, &[u8]) = (b'S', b"");
const EXECUTE: (u8, &[u8]) = (b'E', b"\0\0\0\0\0");

async fn session_after(pair: &Pair, statements: &[&str]) -> Raw {
    let mut raw = pair.raw().await;
    for sql in statements {
        raw.value(sql).await;
    }
    raw
}

async fn assert_ends(mut raw: Raw, obstacle: Obstacle, case: &str) {
    let end = raw.hear_end().await;
    assert!(end.starts_with("57P01") && end.contains(obstacle.explain()), "{case}: {end}");
}

/// Prepares a statement, and leaves its parameter types to Postgres.
async fn prepare(raw: &mut Raw, name: &str, sql: &str) {
    raw.say(&[(b'P', format!("{name}\0{sql}\0\0\0").as_bytes()), SYNC]).await;
    let heard = raw.hear_until_ready().await;
    assert_eq!(heard[0].kind, b'1', "{sql}: {}", heard[0].field(b'M'));
}

/// Runs a statement with values in binary format. Returns its first row, its error or its tag.
async fn run(raw: &mut Raw, name: &str, values: &[&[u8]]) -> Message {
    let mut bind = format!("\0{name}\0\0\x01\0\x01").into_bytes();
    bind.extend(u16::try_from(values.len()).unwrap().to_be_bytes());
    for value in values {
        bind.extend(u32::try_from(value.len()).unwrap().to_be_bytes());
        bind.extend(*value);
    }
    bind.extend([0, 0]);
    raw.say(&[(b'B', &bind), EXECUTE, SYNC]).await;
    raw.hear_until_ready().await.into_iter().find(|message| b"DEC".contains(&message.kind)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_roles_and_custom_settings_move() {
    let mut pair = Pair::start().await;
    pair.leader
        .sql(
            "create role clerk; grant clerk to app; create table visits (id int); grant all on visits to app;
             create function note() returns trigger language plpgsql
                 as $$ begin perform set_config('app.by_trigger', new.id::text, false); return new; end $$;
             create trigger note before insert on visits for each row execute function note();
             create function atomic() returns text return set_config('app.by_tree', 'tree', false);
             create view entry as select set_config('app.by_view', 'view', false); grant all on entry to app;
             create policy p on visits using (set_config('app.by_policy', 'policy', false) <> '');
             alter table visits enable row level security, add column mark text default set_config('app.by_default', 'd', false);
             create function fail(text, text) returns boolean language sql as 'select 1 / (length($1) * 0) = 1';
             create operator public.= (function = fail, leftarg = text, rightarg = text);
             create table pg_settings (); create domain public.text as int",
        )
        .await;
    // The gateway reads a text of this length in several pieces.
    let long = format!("select '{}'; set app.late = 'late'", "x".repeat(100_000));
    let cases = [
        ("set work_mem = '7MB'", "work_mem", "7MB"),
        ("begin; set work_mem = '9MB'; set app.undone = 1; rollback", "app.undone", ""),
        ("update pg_catalog.pg_settings set setting = '321' where name = 'lock_timeout'", "lock_timeout", "321ms"),
        ("set time zone interval '+05:30' hour to minute", "TimeZone", "<+05:30>-05:30"),
        ("SET /* c */ \"App\".\"Quoted\" TO 'it''s \\ é'", "app.quoted", "it's \\ é"),
        (long.as_str(), "app.late", "late"),
        ("do $$ begin execute format('set app.by_block = %L', 'block'); end $$", "app.by_block", "block"),
        ("insert into visits values (5)", "app.by_trigger", "5"),
        ("select 1", "app.by_policy", "policy"),
        ("select 1", "app.by_default", "d"),
        ("select atomic()", "app.by_tree", "tree"),
        ("select * from entry", "app.by_view", "view"),
        ("set plpgsql.check_asserts = off", "plpgsql.check_asserts", "off"),
        (
            "begin read only; commit; set search_path = public, \"a b\", pg_catalog",
            "search_path",
            "public, \"a b\", pg_catalog",
        ),
        ("set role clerk", "role", "clerk"),
    ];
    let mut raw = session_after(&pair, &cases.map(|case| case.0)).await;
    prepare(&mut raw, "", "select set_config($1, $2, false)").await;
    run(&mut raw, "", &[b"app.bound", b"bound"]).await;

    let odd = "set app.name = 'é'; set client_encoding = latin1; set standard_conforming_strings = off; \
               set session characteristics as transaction isolation level serializable, read only, deferrable";
    pair.leader.sql("create database unicode encoding 'UTF8' template template0").await;
    let mut latin =
        Raw::log_in(&pair.world, &pair.world.read_write(), &[("user", "app"), ("database", "unicode")]).await;
    prepare(&mut latin, "accent", "select ascii('é')").await;
    latin.value(odd).await;
    let mut admin =
        Raw::log_in(&pair.world, &pair.world.read_write(), &[("user", "postgres"), ("database", "postgres")]).await;
    admin.value("set session_replication_role = replica; set session authorization app; set role clerk").await;
    let mut discarded = session_after(&pair, &["set work_mem = '7MB'; prepare p as select 1", "discard all"]).await;
    let pid = raw.value("select pg_backend_pid()").await;

    pair.leader.sql("alter role app set IntervalStyle = iso_8601").await;
    pair.switch_over().await;
    pair.move_sessions().await;

    let reported: Vec<_> = discarded.query("").await.into_iter().filter(|message| message.kind == b'S').collect();
    assert_eq!(reported, [Message { kind: b'S', body: b"IntervalStyle\0iso_8601\0".to_vec() }]);
    assert_eq!(
        discarded.value("select current_setting('work_mem') || count(*) from pg_prepared_statements").await,
        "4MB0"
    );
    assert_ne!(raw.value("select pg_backend_pid()").await, pid);
    for (_, name, value) in cases.into_iter().chain([("", "app.bound", "bound")]) {
        assert_eq!(raw.value(&format!("select current_setting('{name}')")).await, value, "{name}");
    }
    assert_eq!(raw.value("reset role; reset all; select current_user || current_setting('work_mem')").await, "app4MB");
    let shown = "select concat_ws(' ', ascii(current_setting('app.name')), pg_client_encoding(), current_setting('transaction_deferrable'))";
    assert_eq!(latin.value(shown).await, "233 LATIN1 on");
    assert_eq!(run(&mut latin, "accent", &[]).await.first_value(), "233");
    let users = "select concat_ws(' ', session_user, current_user, current_setting('session_replication_role'))";
    assert_eq!(admin.value(users).await, "app clerk replica");
}

/// A debug build needs a good part of a second for this probe, which would delay the probes of other sessions.
#[tokio::test(flavor = "multi_thread")]
async fn state_above_one_mebibyte_ends_the_session() {
    let mut pair = Pair::start().await;
    let raw = session_after(&pair, &["select set_config('app.big', repeat('x', 1100000), false) is null"]).await;
    pair.move_sessions().await;
    assert_ends(raw, Obstacle::UnknownState, "a large setting").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_that_cannot_be_restored_ends_the_session() {
    let mut pair = Pair::start().await;
    pair.leader
        .sql(
            "create sequence numbers; grant all on numbers to app; create schema other; grant usage on schema other to app;
             create table other.items (); grant all on other.items to app;
             create function shuffle() returns void language sql as 'select setseed(0.5)';
             create function deal() returns void language sql as 'select shuffle()';
             create function dblink_connect(text) returns text language sql as 'select $1';
             create function quiet() returns void language sql security definer as 'set session_replication_role = replica'",
        )
        .await;
    let cases: [(&[&str], Obstacle); 12] = [
        (&["create temporary table t ()"], Obstacle::TemporaryObjects),
        (&["create function pg_temp.f() returns int return 1"], Obstacle::TemporaryObjects),
        (&["create type pg_temp.e as enum ()"], Obstacle::TemporaryObjects),
        (&["select pg_try_advisory_lock_shared(1, 2)"], Obstacle::AdvisoryLocks),
        (&["declare c cursor with hold for select 1"], Obstacle::HeldCursors),
        (&["select setseed(0.5)"], Obstacle::RandomSeed),
        (&["select deal()"], Obstacle::RandomSeed),
        (&["select dblink_connect('')"], Obstacle::RemoteConnection),
        (&["select set_config('app.' || 'k', '1', false)"], Obstacle::ComputedSetting),
        (&["prepare p as select date '1/2/2020'", "set datestyle = dmy"], Obstacle::UnknownState),
        (&["set search_path = other", "prepare p as table items", "reset search_path"], Obstacle::UnknownState),
        (&["select quiet()"], Obstacle::RestoreFailed),
    ];
    let mut doomed = Vec::new();
    for (statements, obstacle) in cases {
        doomed.push((session_after(&pair, statements).await, obstacle, statements[0]));
    }
    let mut admin =
        Raw::log_in(&pair.world, &pair.world.read_write(), &[("user", "postgres"), ("database", "postgres")]).await;
    admin.value("load 'plpgsql'").await;
    doomed.push((admin, Obstacle::LoadedLibrary, "load"));
    let released = "create temporary table t (); discard temp; select pg_advisory_lock(2), pg_advisory_unlock(2); \
                    select nextval('numbers'), set_config('app.' || 'k', '1', true)";
    let mut released = session_after(&pair, &[released]).await;

    pair.move_sessions().await;
    for (raw, obstacle, case) in doomed {
        assert_ends(raw, obstacle, case).await;
    }
    assert!(released.query("select currval('numbers')").await.iter().any(|message| message.is_error("55000")));

    // The gateway has read the routines already, and must notice the new one.
    pair.leader
        .sql("create function keep(k text) returns text language sql as $$ select set_config('app.' || k, k, false) $$")
        .await;
    pair.move_sessions().await;
    assert_ends(released, Obstacle::ComputedSetting, "a routine").await;
    pair.world.push(|route| route.sessions.spec.custom_settings = vec!["app.Tenant".into()]).await;
    let mut listed = session_after(&pair, &["select keep('tenant')"]).await;
    pair.move_sessions().await;
    assert_eq!(listed.value("show app.tenant").await, "tenant");
}

#[tokio::test(flavor = "multi_thread")]
async fn prepared_statements_keep_their_types_or_fail_as_in_postgres() {
    let mut pair = Pair::start().await;
    let tables =
        "create table prices (price int); create table wide (a int); create table gone (); create table once (id int)";
    let mut raw = session_after(&pair, &[tables]).await;
    prepare(&mut raw, "insert", "insert into prices values ($1)").await;
    prepare(&mut raw, "wide", "select * from wide").await;
    prepare(&mut raw, "gone", "select * from gone").await;
    prepare(&mut raw, "later", "select * from prices").await;
    prepare(&mut raw, "empty", "").await;
    raw.value("insert into once values (1); prepare twice(int) as select $1 * 2; insert into once values (2)").await;
    raw.value("prepare dropped as select 1; deallocate dropped").await;
    pair.leader.sql("alter table wide add column b int; drop table gone").await;
    prepare(&mut raw, "", "select $1::int + 1").await;
    // This change comes after the old backend has described the statements.
    pair.probe_idle_sessions().await;
    pair.leader.sql("alter table prices alter column price type float4").await;

    pair.switch_over().await;
    assert_eq!(run(&mut raw, "", &[&41_i32.to_be_bytes()]).await.first_value(), "42");
    pair.move_sessions().await;
    assert_eq!(run(&mut raw, "", &[&1_i32.to_be_bytes()]).await.first_value(), "2");
    assert_eq!(run(&mut raw, "insert", &[&7_i32.to_be_bytes()]).await.kind, b'C');
    assert_eq!(raw.value("select price from prices").await, "7");
    for name in ["wide", "gone", "later"] {
        let error = run(&mut raw, name, &[]).await;
        assert_eq!([error.field(b'C'), error.field(b'R')], ["0A000", "RevalidateCachedQuery"], "{name}");
    }
    assert_eq!(raw.value("execute twice(21)").await, "42");
    assert_eq!(raw.value("select count(*) from once").await, "2");
    raw.value("deallocate wide").await;
    prepare(&mut raw, "wide", "select * from wide").await;
    assert_eq!(run(&mut raw, "wide", &[]).await.kind, b'C');
    let names = raw.value("select string_agg(name, ' ' order by name) from pg_prepared_statements").await;
    assert_eq!(names, "empty gone insert later twice wide");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_leaves_no_trace_and_waits_for_no_lock() {
    let mut pair = Pair::start().await;
    // The routines need several pages, by their size and by their number.
    pair.leader
        .sql(
            "create table items (); grant all on items to app;
             do $$ begin for n in 1..300 loop
                 execute format('create function f%s() returns void language sql as %L',
                                n, format('set app.f%s = 1 -- %s', n, repeat('x', case when n < 4 then 200000 end)));
             end loop; end $$",
        )
        .await;
    let mut raw = session_after(&pair, &["set application_name = probed; select f300()"]).await;
    prepare(&mut raw, "", "select count(*) from items").await;
    let mut timed = session_after(&pair, &["set lock_timeout = '7s'", "prepare p as table items"]).await;
    let mut migration = session_after(&pair, &["set application_name = migration"]).await;
    pair.probe_idle_sessions().await;
    let last_query = "select query from pg_stat_activity where application_name = 'probed'";
    assert_eq!(pair.leader.sql(last_query).await, "select count(*) from items");
    assert_eq!(run(&mut raw, "", &[]).await.first_value(), "0");
    assert!(!pair.leader.logged().contains("ERROR"), "the probe has logged an error");

    timed.value("prepare q as table items").await;
    migration.value("begin; lock table items").await;
    let timeouts = || pair.leader.logged().matches("due to lock timeout").count();
    crate::world::eventually("both idle sessions have been probed", async || timeouts() >= 2).await;
    migration.value("commit").await;
    let timeout = "select setting || source from pg_settings where name = 'lock_timeout'";
    assert_eq!([raw.value(timeout).await, timed.value(timeout).await], ["0default", "7000session"]);

    // A build without libxml refuses this function too.
    pair.leader.sql("revoke execute on function query_to_xml from public").await;
    prepare(&mut raw, "", "select current_setting('app.f300')").await;
    pair.move_sessions().await;
    assert_eq!(run(&mut raw, "", &[]).await.first_value(), "1");
    assert_eq!(raw.value("select count(*) from pg_prepared_statements").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_has_used_unlogged_data_ends() {
    let mut pair = Pair::start().await;
    let schema = "set role app; create unlogged table staging (id int); create unlogged sequence counter; create table orders (id int);
        create function load() returns void language sql as 'insert into staging values (1)';
        create function fill(t text) returns void language plpgsql as $$ begin execute format('insert into %I values (1)', t); end $$;
        create table own (id int)";
    pair.leader.sql(schema).await;
    let (mut doomed, mut kept) = (Vec::new(), Vec::new());
    for options in ["", "-c pgstead.pool=transaction"] {
        for sql in [
            "insert into staging values (1)",
            "select load()",
            "select nextval('public.counter')",
            "select fill('staging')",
            "begin; alter table own set unlogged; insert into own values (1); commit",
            "table orders",
        ] {
            let mut raw = pair.raw_at(&pair.world.read_write(), options).await;
            raw.value(sql).await;
            if sql == "table orders" { kept.push(raw) } else { doomed.push((raw, sql)) }
        }
    }
    pair.move_sessions().await;
    for (raw, case) in doomed {
        assert_ends(raw, Obstacle::UnloggedData, case).await;
    }
    for mut raw in kept {
        raw.value("table orders").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unlogged_table_ends_no_reader_of_another_name_in_the_same_script() {
    let mut pair = Pair::start().await;
    pair.leader.sql("create database unicode owner app encoding 'UTF8' template template0").await;
    let log_in = async |encoding| {
        let parameters = [("user", "app"), ("database", "unicode"), ("client_encoding", encoding)];
        Raw::log_in(&pair.world, &pair.world.read_write(), &parameters).await
    };
    let (mut owner, mut reader, mut latin) = (log_in("UTF8").await, log_in("UTF8").await, log_in("LATIN1").await);
    owner.value("create unlogged table 缓存 (); create table 订单 (); create unlogged table größe ()").await;
    reader.value("table 订单").await;
    latin.say(&[(b'Q', b"table gr\xf6\xdfe\0")]).await;
    assert!(latin.hear_until_ready().await.iter().all(|message| message.kind != b'E'));
    pair.move_sessions().await;
    reader.value("table 订单").await;
    assert_ends(latin, Obstacle::UnloggedData, "another encoding").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_works_only_inside_its_transaction_ends_the_session() {
    let mut pair = Pair::start().await;
    pair.leader
        .sql(
            "create schema other authorization app; create table other.batch (id int); grant all on other.batch to app",
        )
        .await;
    let mut doomed = Vec::new();
    for opening in ["create temp table batch (id int) on commit drop", "set local search_path = other"] {
        let mut raw = session_after(&pair, &["begin", opening]).await;
        prepare(&mut raw, "fill", "insert into batch values (1)").await;
        raw.value("commit").await;
        doomed.push((raw, opening));
    }
    pair.move_sessions().await;
    for (mut raw, case) in doomed {
        let end = raw.hear_until_ready().await.pop().unwrap();
        assert!(end.is_error("57P01") && end.field(b'H').is_empty(), "no commit was under way: {case}: {end:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_different_names_tie_no_session_to_a_routine_that_it_has_not_called() {
    let mut pair = Pair::start().await;
    pair.leader.sql("create function shuffle() returns void language sql as 'select setseed(0.5)'").await;
    let names: String = (0..3000).map(|n| format!("savepoint s{n}; select 1 as c{n}; release s{n};")).collect();
    let mut raw = session_after(&pair, &[&format!("begin; {names} commit")]).await;
    pair.move_sessions().await;
    assert_eq!(raw.value("select 1").await, "1");
}
