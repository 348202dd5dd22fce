//! Prepared statements behave on shared backends as they do on a client's own.

use super::{PID, client, client_with, pooled};
use crate::programs;
use crate::raw::Raw;
use crate::world::{code, eventually, soon};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::task::JoinSet;

type Request = (u8, Vec<u8>);

fn parse(name: &str, sql: &str) -> Request {
    (b'P', format!("{name}\0{sql}\0\0\0").into())
}

fn run(name: &str) -> Vec<Request> {
    vec![(b'B', format!("\0{name}\0\0\0\0\0\0\0").into()), (b'E', vec![0; 5])]
}

fn query(sql: &str) -> Vec<Request> {
    vec![(b'S', Vec::new()), (b'Q', format!("{sql}\0").into())]
}

/// Sends the requests and a Sync at once. Returns the answers, and of an error only its code.
async fn exchange(raw: &mut Raw, requests: &[Request]) -> Vec<String> {
    let mut messages: Vec<(u8, &[u8])> = requests.iter().map(|(kind, body)| (*kind, body.as_slice())).collect();
    messages.push((b'S', b""));
    raw.say(&messages).await;
    let mut answers = Vec::new();
    for _ in messages.iter().filter(|(kind, _)| matches!(kind, b'S' | b'Q')) {
        answers.extend(raw.hear_until_ready().await.iter().map(|message| match message.kind {
            b'E' | b'N' => format!("{} {}", char::from(message.kind), message.field(b'C')),
            kind => format!("{} {}", char::from(kind), String::from_utf8_lossy(&message.body)),
        }));
    }
    answers
}

fn pipelines() -> impl Strategy<Value = Vec<Request>> {
    let name = || prop::sample::select(vec!["", "a", "b"]);
    let sql = prop::sample::select(vec!["select 1", "select 'two'", "select 1 / (random() * 0)::int", "selec", ""]);
    let simple = ["select 3", "begin", "rollback", "deallocate a", "DEALLOCATE b", "deallocate all", "select 1 / 0"];
    let step = prop_oneof![
        4 => (name(), sql).prop_map(|(name, sql)| vec![parse(name, sql)]),
        5 => name().prop_map(run),
        1 => name().prop_map(|name| vec![(b'D', format!("S{name}\0").into_bytes())]),
        1 => name().prop_map(|name| vec![(b'C', format!("S{name}\0").into_bytes())]),
        3 => Just(vec![(b'S', Vec::new())]),
        2 => prop::sample::select(simple.to_vec()).prop_map(query),
    ];
    prop::collection::vec(step, 1..7).prop_map(|steps| steps.concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn random_pipelines_of_two_clients_on_one_backend_get_the_answers_of_their_own_backends() {
    let cluster = pooled(1, "").await;
    let mut clients = Vec::new();
    for _ in 0..2 {
        clients.push((client(&cluster).await, client_with(&cluster, &[("pgstead.pool", "session")]).await));
    }
    let mut runner = TestRunner::deterministic();
    for round in 0..600 {
        let (shared, own) = &mut clients[round % 2];
        let mut requests = pipelines().new_tree(&mut runner).unwrap().current();
        loop {
            let expected = exchange(own, &requests).await;
            let sent = || requests.iter().map(|(kind, body)| (char::from(*kind), String::from_utf8_lossy(body)));
            assert_eq!(exchange(shared, &requests).await, expected, "round {round}: {:?}", sent().collect::<Vec<_>>());
            if expected.last().is_some_and(|ready| ready == "Z I") {
                break;
            }
            requests = query("rollback");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_keeps_its_types_columns_and_settings_on_another_backend() {
    let cluster = pooled(1, "create table t (n int4)").await;
    let (ann, _task) = cluster.connect_from(1, "app").await.unwrap();
    let insert = ann.prepare("insert into t values ($1)").await.unwrap();
    let select = ann.prepare("select n from t").await.unwrap();
    let end_backends = "select count(pg_terminate_backend(pid, 60000)) from pg_stat_activity where usename = 'app'";
    cluster.postgres.sql(&format!("alter table t alter n type float4; {end_backends}")).await;
    ann.execute(&insert, &[&7i32]).await.unwrap();
    assert_eq!(cluster.postgres.sql("select n from t").await, "7");
    let stale = ann.query(&select, &[]).await.unwrap_err();
    assert_eq!((code(&stale), stale.as_db_error().unwrap().routine()), ("0A000", Some("RevalidateCachedQuery")));
    assert_eq!(ann.query_one("select n from t", &[]).await.unwrap().get::<_, f32>(0), 7.0);

    let (mut day_first, mut month_first) = (client(&cluster).await, client(&cluster).await);
    day_first.value("set datestyle = 'ISO, DMY'").await;
    for raw in [&mut day_first, &mut month_first] {
        exchange(raw, &[parse("s", "select '01/02/2003'::date")]).await;
    }
    assert!(exchange(&mut day_first, &run("s")).await[1].ends_with("2003-02-01"));
    assert!(exchange(&mut month_first, &run("s")).await[1].ends_with("2003-01-02"));

    // A Parse with Flush and no Sync, as asyncpg sends it, must not keep the only backend.
    day_first.value("reset datestyle").await;
    month_first.say(&[(b'P', &parse("", "select 5").1), (b'H', b"")]).await;
    assert_eq!(month_first.hear().await.unwrap().kind, b'1');
    let many: Vec<Request> = (0..600).map(|number| parse(&format!("n{number}"), &format!("select {number}"))).collect();
    exchange(&mut day_first, &many).await;
    assert!(exchange(&mut month_first, &run("")).await[1].ends_with('5'));
    assert!(exchange(&mut day_first, &run("n0")).await[1].ends_with('0'));
    let kept = "select count(*) from pg_prepared_statements where name ~ '^pgstead_[0-9]'";
    assert_eq!(day_first.value(kept).await, "500");

    // The gateway does not keep a text of this size, so the client keeps its backend.
    exchange(&mut day_first, &[parse("large", &format!("select 6 /* {} */", "x".repeat(1 << 20)))]).await;
    assert_ne!(month_first.value(PID).await, day_first.value(PID).await);
    assert!(exchange(&mut day_first, &run("large")).await[1].ends_with('6'));
    day_first.value("deallocate large").await;
    assert_eq!(month_first.value(PID).await, day_first.value(PID).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_parse_of_another_client_changes_no_literal() {
    let cluster = pooled(1, "").await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    // This comes first. After a local setting, each change of client discards the plans, and Postgres reads `'now'` again.
    let now = || [vec![parse("now", "select 'now'::timestamptz")], run("now")].concat();
    let (of_ann, of_bob) = (exchange(&mut ann, &now()).await, exchange(&mut bob, &now()).await);
    assert_ne!(of_ann[2], of_bob[2]);
    assert_eq!(exchange(&mut ann, &run("now")).await[1], of_ann[2]);

    let set = || parse("set", "select set_config('datestyle', 'ISO, DMY', true)");
    let date = |name| parse(name, "select '01/02/2003'::date");
    exchange(&mut ann, &[date("date")]).await;
    for (name, first) in [("parsed_together", vec![set()]), ("parsed_before", Vec::new())] {
        exchange(&mut bob, &[first, run("set"), vec![date(name)]].concat()).await;
        assert!(exchange(&mut ann, &run("date")).await[1].ends_with("2003-01-02"), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_of_another_client_changes_no_statement() {
    let setup = "create table t as select 1 as n; create table u as select 2 as n; \
                 create function enter(moves bool) returns void language plpgsql as $$ begin \
                 set local datestyle = 'ISO, DMY'; set local timezone = 'Asia/Tokyo'; \
                 set local transform_null_equals = on; if moves then set local search_path = other; end if; end $$";
    let cluster = pooled(1, setup).await;
    cluster
        .postgres
        .sql("create schema other authorization app; alter table u set schema other; alter table other.u rename to t")
        .await;
    let (mut ann, mut bob) = (client(&cluster).await, client(&cluster).await);
    for (name, sql) in [
        ("style", "select '01/02/2003'::date"),
        ("zone", "select extract(epoch from $$2003-01-02 00:00$$::timestamptz)"),
        ("null", "select 1 = null"),
        ("path", "select n from t"),
    ] {
        let prepare_and_run = [vec![parse(name, sql)], run(name)].concat();
        let of_ann = exchange(&mut ann, &prepare_and_run).await;
        let enter = parse("", if name == "path" { "select enter(true)" } else { "select enter(false)" });
        let of_bob = exchange(&mut bob, &[vec![enter], run(""), prepare_and_run].concat()).await;
        assert!(of_bob[6].starts_with('D') && of_bob[6] != of_ann[2], "{name}: {of_bob:?}");
        assert_eq!(exchange(&mut ann, &run(name)).await[1], of_ann[2], "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_under_load_fails_each_old_statement_once_and_no_new_one() {
    const MIGRATIONS: usize = 4;
    let cluster = pooled(3, "create table t as select 1 as c0").await;
    let (caught_up, mut readers) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
    for _ in 0..8 {
        let (reader, _task) = cluster.connect_from(1, "app").await.unwrap();
        let caught_up = caught_up.clone();
        readers.spawn(async move {
            for columns in 1..=MIGRATIONS + 1 {
                let statement = reader.prepare("select * from t").await.unwrap();
                assert_eq!(reader.query_one(&statement, &[]).await.unwrap().len(), columns);
                caught_up.fetch_add(1, Ordering::SeqCst);
                if columns > MIGRATIONS {
                    return;
                }
                let stale = loop {
                    match reader.query_one(&statement, &[]).await {
                        Ok(row) => assert_eq!(row.get::<_, i32>(columns - 1), 1),
                        Err(error) => break error,
                    }
                };
                assert_eq!(code(&stale), "0A000");
            }
        });
    }
    let mut migrator = client(&cluster).await;
    for done in 1..=MIGRATIONS {
        eventually("all readers have the present columns", async || {
            readers.try_join_next().transpose().unwrap();
            caught_up.load(Ordering::SeqCst) == 8 * done
        })
        .await;
        migrator.value(&format!("alter table t add c{done} int4 default 1")).await;
    }
    readers.join_all().await;
}

/// The initialization has `COPY` and `VACUUM`, which must not notice the reset in front of them.
#[tokio::test(flavor = "multi_thread")]
async fn pgbench_runs_in_its_three_modes_with_more_clients_than_backends() {
    let cluster = pooled(2, "").await;
    let conninfo = cluster.conninfo("");
    let pgbench = async |arguments: &[&str]| {
        let output = soon("pgbench ends", programs::client("pgbench", &[arguments, &[&conninfo]].concat())).await;
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    };
    pgbench(&["-iq", "--unlogged-tables"]).await;
    // pgbench prepares a statement synchronously, so a client must not wait for a backend that another client of its thread has.
    for mode in ["simple", "extended", "prepared"] {
        pgbench(&["-n", "-M", mode, "-c", "6", "-j", "6", "-t", "20"]).await;
    }
    let books = "select count(*), sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history";
    assert_eq!(cluster.postgres.sql(books).await, "360|t");
}
