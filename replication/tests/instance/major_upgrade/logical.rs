//! A cluster in the middle of a chain of logical replication is upgraded under load. Both directions continue, with each row once.

use super::*;
use pgstead_replication::instance::ChangedCollations;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn conninfo(member: &Member) -> String {
    format!("host={} port={} dbname=app user=postgres", member.instance.config().run_dir.display(), member.port())
}

async fn subscribe(subscriber: &Client, publisher: &Member, name: &str) {
    let statement = format!("CREATE SUBSCRIPTION {name} CONNECTION '{}' PUBLICATION feed", conninfo(publisher));
    subscriber.batch_execute(&statement).await.unwrap();
    let is_ready =
        async || (value(subscriber, "SELECT srsubstate FROM pg_subscription_rel").await == "r").then_some(());
    until_paced(PATIENCE, "the table is copied", is_ready).await;
}

async fn upgrade_in_a_chain(old: &str, new: &str) {
    let (cluster, new) = (Cluster::new(), pinned(new));
    let (leader, head) = (on_version(cluster.member(1).await, old), on_version(cluster.member(2).await, old));
    let outside = on_version(cluster.member(3).await, old);
    outside.settings(&[("wal_retrieve_retry_interval", "100ms")]);
    cluster.begin(&leader, &[&head], 1).await;
    cluster.join(&leader, &head, 1).await;
    cluster.begin(&outside, &[], 0).await;
    // The table has no key, so a row that arrives twice is counted twice.
    let (first, middle, last) =
        (outside.login_locally("app").await, leader.login_locally("app").await, outside.admin().await);
    for client in [&first, &middle, &last] {
        client.batch_execute("CREATE TABLE events (n int); CREATE PUBLICATION feed FOR TABLE events").await.unwrap();
    }
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    let writer = tokio::spawn(async move {
        let mut written = 0;
        while !stopped.load(Ordering::Relaxed) {
            written += 1;
            first
                .batch_execute(&format!("INSERT INTO events VALUES ({written}); SELECT pg_sleep(0.02)"))
                .await
                .unwrap();
        }
        written
    });
    subscribe(&middle, &outside, "inward").await;
    subscribe(&last, &leader, "outward").await;
    head.until_replayed(lsn(&middle, "pg_current_wal_insert_lsn()").await).await;
    head.instance.prepare_upgrade(&new, ChangedCollations::Refuse).await.unwrap();

    middle.batch_execute("SELECT pg_create_logical_replication_slot('forgotten', 'test_decoding')").await.unwrap();
    let obstacles = leader.instance.leader_obstacles(&new).await.unwrap();
    assert!(matches!(&obstacles[..], [only] if only.problem.contains("forgotten")), "{obstacles:?}");
    assert_refused(leader.instance.drain_slots(Duration::from_millis(200)).await, &["forgotten"]);
    middle.batch_execute("SELECT pg_drop_replication_slot('forgotten')").await.unwrap();
    leader.instance.drain_slots(PATIENCE).await.unwrap();
    let seal = seal(&leader).await;
    let slots = leader.instance.sealed_slots().await.unwrap();
    assert!(matches!(&slots[..], [only] if only.name == "outward"), "{slots:?}");

    let position = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'inward' AND NOT active";
    let before = until("the publisher's slot is idle", async || rows(&last, position).await.pop()).await;
    head.instance.convert(&new, Some(seal), &slots).await.unwrap();
    lead_upgraded(&head, &[]).await;
    head.instance.finish_upgrade(&slots).await.unwrap();
    assert_eq!(rows(&last, position).await, [before], "an upgrade that is abandoned now has taken no row");
    head.instance.enable_subscriptions().await.unwrap();
    last.batch_execute(&format!("ALTER SUBSCRIPTION outward CONNECTION '{}'", conninfo(&head))).await.unwrap();
    stop.store(true, Ordering::Relaxed);
    let written = writer.await.unwrap().to_string();
    let middle = head.login_locally("app").await;
    for client in [&middle, &last] {
        let has_all = async || (value(client, "SELECT max(n) FROM events").await == written).then_some(());
        until_paced(PATIENCE, "the last row arrives", has_all).await;
        assert_eq!(
            value(client, "SELECT count(*) || ' ' || count(DISTINCT n) FROM events").await,
            format!("{written} {written}")
        );
    }

    // A repeated step undoes nothing that an operator has done since.
    middle.batch_execute("ALTER SUBSCRIPTION inward DISABLE").await.unwrap();
    head.instance.enable_subscriptions().await.unwrap();
    assert_eq!(value(&middle, "SELECT subenabled FROM pg_subscription").await, "f");

    head.instance.drain_slots(PATIENCE).await.unwrap();
    middle.batch_execute("INSERT INTO events VALUES (0)").await.unwrap();
    head.stop().await;
    assert_refused(head.instance.sealed_slots().await, &["outward has not confirmed"]);
}

#[tokio::test]
async fn slots_and_subscriptions_continue_on_a_newer_postgres() {
    upgrade_in_a_chain("15.18", "17.10").await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_plugin_that_the_new_version_does_not_allow_is_an_obstacle() {
        let cluster = Cluster::new();
        let leader = on_version(cluster.member(1).await, "15.18");
        cluster.begin(&leader, &[], 0).await;
        let session = leader.login_locally("app").await;
        // The second name finds the same file, but the default of `output_plugin_libraries` does not list it.
        for (slot, plugin, is_refused) in [("listed", "test_decoding", false), ("unlisted", "test_decoding.so", true)] {
            session
                .batch_execute(&format!("SELECT pg_create_logical_replication_slot('{slot}', '{plugin}')"))
                .await
                .unwrap();
            let obstacles = format!("{:?}", leader.instance.leader_obstacles(&pinned("18.6")).await.unwrap());
            assert_eq!(obstacles.contains("output_plugin_libraries does not list"), is_refused, "{obstacles}");
        }
    }
}

mod long {
    #[tokio::test]
    #[ignore = "needs Postgres 18"]
    async fn slots_and_subscriptions_continue_from_17_to_18() {
        super::upgrade_in_a_chain("17.10", "18.6").await;
    }
}
