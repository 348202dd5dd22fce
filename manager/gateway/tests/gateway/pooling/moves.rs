//! Pooled sessions live through changes of the leader on the same terms as other sessions.

use super::{failure, send, set_pool};
use crate::pair::{Pair, value};
use crate::world::eventually;
use pgstead_types::Tick;
use pgstead_types::routes::sessions::{LeaderPhase, ParkReport};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;

#[tokio::test(flavor = "multi_thread")]
async fn pooled_sessions_live_through_a_switchover_and_a_failover() {
    let mut pair = Pair::start().await;
    set_pool(&mut pair.world, 2).await;
    let (mut idle, mut listener, mut locker) = (pair.raw().await, pair.raw().await, pair.raw().await);
    let mut cut = pair.raw_at(&pair.world.read_write(), "-c pgstead.sessions=cut").await;
    let mut reader = pair.raw_at(&pair.world.read_only(), "").await;
    idle.value("create table writes (n int); set app.tenant = 'idle'").await;
    listener.value("listen news").await;
    locker.value("select pg_advisory_lock(1)").await;
    assert_eq!(reader.value("set work_mem = '7MB'; select pg_is_in_recovery()").await, "t");

    let (is_over, mut writers) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for number in 0..4 {
        let ((writer, _task), is_over) = (pair.connect().await, is_over.clone());
        value(&writer, &format!("set app.writer = '{number}'")).await.unwrap();
        let insert =
            writer.prepare("insert into writes values (current_setting('app.writer')::int) returning n").await.unwrap();
        writers.spawn(async move {
            let mut written = 0;
            while !is_over.load(Ordering::SeqCst) {
                assert_eq!(writer.query_one(&insert, &[]).await.unwrap().get::<_, i32>(0), number);
                written += 1;
            }
            written
        });
    }
    pair.switch_over().await;
    is_over.store(true, Ordering::SeqCst);
    let written: u32 = writers.join_all().await.iter().sum();
    assert_eq!(idle.value("select count(*) from writes").await, written.to_string());
    assert!(locker.hear_end().await.contains("advisory locks"));
    assert!(cut.hear_end().await.starts_with("57P01"));
    idle.value("notify news").await;
    assert_eq!(listener.hear().await.unwrap().kind, b'A');
    assert_eq!(reader.value("show work_mem").await, "7MB");
    assert_eq!(failure(&reader.query("insert into writes values (0)").await), "25006");

    let mut open = pair.raw().await;
    open.value("begin").await;
    pair.set_phase(Some(LeaderPhase::Announced), |_| {}).await;
    pair.until_report("the open transaction is reported", |report| report.long_transactions == 1).await;
    pair.drain(ParkReport::default()).await;
    assert!(open.hear_end().await.contains("a transaction was open"));
    pair.publish(ParkReport::default()).await;

    let mut weak = pair.raw().await;
    weak.value("begin; set local synchronous_commit = off; insert into writes values (0); commit").await;
    idle.value("select 1").await;
    pair.fail_over().await;
    assert_eq!(idle.value("show app.tenant").await, "idle");
    assert!(weak.hear_end().await.contains("may lack commits"));
    assert_eq!(reader.value("show work_mem").await, "7MB");
    assert_eq!(failure(&reader.query("insert into writes values (0)").await), "25006");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_read_that_hangs_on_one_member_holds_up_no_client_of_another() {
    let mut pair = Pair::start_with(&["max_prepared_transactions=1"], |_| {}).await;
    set_pool(&mut pair.world, 2).await;
    let (mut stuck, mut other) = (pair.raw().await, pair.raw_at(&pair.world.read_only(), "").await);
    pair.catch_up().await;
    pair.standby.sql("select pg_wal_replay_pause()").await;
    pair.leader.sql("begin; lock pg_catalog.pg_policy; prepare transaction 'held'").await;
    let began = Tick::now();
    send(&mut stuck, "select 1").await;
    let waiting = "select count(*) > 0 from pg_locks where not granted";
    eventually("the read of the catalog hangs", async || pair.leader.sql(waiting).await == "t").await;
    assert_eq!(other.value("select pg_is_in_recovery()").await, "t");
    assert!(Tick::now().since(began) < Duration::from_secs(5), "the client has waited until that read gave up");
}
