//! A database whose catalog takes many steps to read keeps its pools and its sessions, and no request waits for all those steps.

use super::{PID, set_pool};
use crate::pair::Pair;
use crate::world::eventually;

/// Creates this many tables with computed defaults and cascading keys. The last one has a trigger that sets `app.seen`.
async fn create_tables(pair: &Pair, count: usize) {
    let tables = format!(
        "do $$ begin set role app; for n in 1..{count} loop
             execute format('create table t%s (id int primary key, parent int references t%s on delete cascade, a timestamptz default now(),
                 b float default random(), c date default now(), d uuid default gen_random_uuid())', n, n);
             if n % 100 = 0 then commit; end if;
         end loop; end $$"
    );
    pair.leader.sql(&tables).await;
    let trigger = format!(
        "create function note() returns trigger language plpgsql as $$ begin set app.seen = 'yes'; return null; end $$;
         create trigger note after insert on t{count} for each row execute function note()"
    );
    pair.leader.sql(&trigger).await;
}

async fn keeps_pools_and_sessions(count: usize) {
    let mut pair = Pair::start().await;
    create_tables(&pair, count).await;
    let mut own = pair.raw().await;
    set_pool(&mut pair.world, 1).await;
    let (mut ann, mut bob) = (pair.raw().await, pair.raw().await);
    // Both requests come before the gateway knows the trigger.
    ann.value(&format!("insert into t{count} values (1)")).await;
    assert_eq!(bob.value("select coalesce(current_setting('app.seen', true), '')").await, "");
    eventually("the clients share a backend", async || ann.value(PID).await == bob.value(PID).await).await;
    assert_eq!(ann.value("show app.seen").await, "yes");

    // A new routine is known at its first call, and pins no client.
    pair.leader
        .sql("create function enter() returns text language sql as $$ select set_config('app.room', 'x', false) $$")
        .await;
    ann.value("select enter()").await;
    assert_eq!(bob.value(PID).await, ann.value(PID).await);
    assert_eq!(ann.value("show app.room").await, "x");

    own.value(&format!("insert into t{count} values (2)")).await;
    pair.switch_over().await;
    assert_eq!([own.value("show app.seen").await, ann.value("show app.room").await], ["yes", "x"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn three_thousand_tables_keep_pools_and_sessions() {
    keeps_pools_and_sessions(3000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_session_reads_a_large_catalog_between_its_requests_and_moves() {
    let mut pair = Pair::start().await;
    create_tables(&pair, 3000).await;
    let mut busy = pair.raw().await;
    busy.value("insert into t3000 values (1)").await;
    let work = async {
        loop {
            assert_eq!(busy.value("show app.seen").await, "yes");
        }
    };
    tokio::select! {
        () = work => {}
        () = pair.move_sessions() => {}
    }
    assert_eq!(busy.hear_until_ready().await.iter().find(|message| message.kind == b'E'), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_answered_while_the_catalog_is_locked() {
    let mut pair = Pair::start_with(&["max_prepared_transactions=1"], |_| {}).await;
    set_pool(&mut pair.world, 1).await;
    pair.leader.sql("begin; lock pg_catalog.pg_policy; prepare transaction 'held'").await;
    let mut raw = pair.raw().await;
    let waiting = "select count(*) from pg_locks where not granted";
    assert_eq!(raw.value(waiting).await, "0");
    eventually("the check comes afterwards", async || pair.leader.sql(waiting).await == "1").await;
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "takes several minutes"]
    async fn fifty_thousand_tables_keep_pools_and_sessions() {
        super::keeps_pools_and_sessions(50_000).await;
    }
}
