//! Tests logical slots across a change of leader before Postgres 17, where pgstead copies the slots to standbys.
//! A consumer that finds its slot on the new leader misses no change. A slot copy that could miss changes is dropped.

use crate::support::*;
use pgstead_replication::instance::Consumer;
use pgstead_replication::{InstanceConfig, InstanceError};
use pgstead_types::Secret;
use pgstead_types::slots::SlotSeen;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

async fn member(cluster: &Cluster, number: u128) -> Member {
    let member = cluster.member(number).await;
    let held = (*member.instance.config()).clone();
    member.instance.set_config(InstanceConfig { logical_replication: true, ..held });
    member
}

async fn leader(cluster: &Cluster, standbys: &[&Member]) -> Member {
    let leader = member(cluster, 1).await;
    leader.init_from_template().await;
    leader.start().await;
    leader.lead(1, 2, standbys, 1).await;
    leader.instance.open_clients().await.unwrap();
    let consumer = Consumer { password: Secret::new("consumers"), mark: "first".to_string() };
    leader.instance.ensure_consumer_role(Some(&consumer)).await.unwrap();
    leader
}

/// Starts a leader and a streaming standby, and creates the table `rows`.
async fn two_members(cluster: &Cluster) -> (Member, Member) {
    let two = member(cluster, 2).await;
    let one = leader(cluster, &[&two]).await;
    cluster.join(&one, &two, 1).await;
    one.app().await.unwrap().batch_execute("CREATE TABLE rows (id int PRIMARY KEY)").await.unwrap();
    (one, two)
}

async fn reader_of(member: &Member) -> Client {
    member.login("pgstead_consumer", "consumers", "app").await.unwrap()
}

async fn make_slot(reader: &Client, name: &str) {
    let made = format!("SELECT pg_create_logical_replication_slot('{name}', 'test_decoding')");
    reader.batch_execute(&made).await.unwrap();
}

/// Peeks at the slot's pending changes, saves their ids, and only then advances the slot, as a careful consumer does.
async fn consume(reader: &Client, got: &mut BTreeSet<i32>) -> Result<(), tokio_postgres::Error> {
    let peek =
        "SELECT lsn::text, data FROM pg_logical_slot_peek_changes('warehouse', NULL, NULL, 'skip-empty-xacts', '1')";
    let mut end: Option<String> = None;
    for row in reader.query(peek, &[]).await? {
        let data: String = row.get(1);
        // A line of `test_decoding` looks like `table public.rows: INSERT: id[integer]:7`, possibly followed by more columns.
        if let Some((_, id)) = data.split_once("INSERT: id[integer]:") {
            got.insert(id.split(' ').next().unwrap().parse().unwrap());
        }
        end = Some(row.get(0));
    }
    if let Some(end) = end {
        reader.batch_execute(&format!("SELECT pg_replication_slot_advance('warehouse', '{end}')")).await?;
    }
    Ok(())
}

async fn insert(app: &Client, next: &mut i32) {
    app.batch_execute(&format!("INSERT INTO rows VALUES ({next})")).await.unwrap();
    *next += 1;
}

async fn slots(member: &Member) -> Vec<SlotSeen> {
    let seen = member.instance.slots().await.unwrap();
    seen.slots.into_iter().filter(|slot| slot.database.is_some()).collect()
}

/// Restarts a standby as the daemon does, copying the leader's logical slots while it is stopped. Returns the names of the copied slots.
async fn restart(cluster: &Cluster, leader: &Member, standby: &Member, epoch: u64) -> Vec<String> {
    let source = cluster.source(leader, standby, epoch);
    standby.stop().await;
    let copied = standby.instance.copy_slots(&source).await.unwrap();
    standby.start().await;
    standby.instance.follow(&source).await.unwrap();
    standby.until_streaming().await;
    copied
}

/// Keeps writing and consuming on the leader until the standby's copy of the slot is ready for a failover.
async fn until_ready(
    cluster: &Cluster,
    (leader, epoch): (&Member, u64),
    standby: &Member,
    got: &mut BTreeSet<i32>,
    next: &mut i32,
) {
    let (app, reader) = (leader.app().await.unwrap(), reader_of(leader).await);
    let source = cluster.source(leader, standby, epoch);
    let ready = async || {
        insert(&app, next).await;
        consume(&reader, got).await.unwrap();
        standby.instance.sync_slot_copies(&source).await.unwrap();
        slots(standby).await.iter().any(SlotSeen::is_ready_copy).then_some(())
    };
    until_paced(PATIENCE, "the copy is ready", ready).await;
}

/// Waits until the standby `to` has replayed all WAL, promotes it, and makes the old leader follow it.
async fn change_leader(cluster: &Cluster, from: &Member, to: &Member, epoch: u64) {
    let end = lsn(&from.admin().await, "pg_current_wal_insert_lsn()").await;
    to.until_replayed(end).await;
    // Fence the old leader first, so that its last WAL arrives before the standby disconnects.
    from.instance.fence().await.unwrap();
    to.instance.cut_upstream().await.unwrap();
    to.lead(epoch, epoch as u32 + 1, &[from], 1).await;
    from.start().await;
    from.instance.follow(&cluster.source(to, from, epoch)).await.unwrap();
    from.until_streaming().await;
    to.open_settled().await;
}

#[tokio::test]
async fn a_consumer_misses_no_change_over_a_failover_and_a_failback() {
    let cluster = Cluster::new();
    let (one, two) = two_members(&cluster).await;
    let (app, reader) = (one.app().await.unwrap(), reader_of(&one).await);
    let (mut got, mut next) = (BTreeSet::new(), 0);
    // This transaction stays open for the whole time in which the slot is copied. Decoding on the new leader must still return its row.
    let open = one.app().await.unwrap();
    make_slot(&reader, "warehouse").await;
    open.batch_execute("BEGIN; INSERT INTO rows VALUES (1000000)").await.unwrap();
    for _ in 0..3 {
        insert(&app, &mut next).await;
        one.admin().await.batch_execute("CHECKPOINT").await.unwrap();
        consume(&reader, &mut got).await.unwrap();
    }
    assert_eq!(restart(&cluster, &one, &two, 1).await, ["warehouse"]);
    let seen = slots(&two).await;
    assert!(seen.iter().all(|slot| slot.synced && slot.temporary), "nobody has looked at it yet: {seen:?}");
    until_ready(&cluster, (&one, 1), &two, &mut got, &mut next).await;
    // When the standby restarts, it keeps its verified copy of the logical slot, and does not copy the slot again.
    assert_eq!(restart(&cluster, &one, &two, 1).await, Vec::<String>::new());
    assert!(slots(&two).await.iter().any(SlotSeen::is_ready_copy));

    // These commits are acknowledged but not consumed before the failover. The DDL makes the catalog rows obsolete that are needed to
    // decode them.
    for _ in 0..10 {
        insert(&app, &mut next).await;
    }
    open.batch_execute("COMMIT").await.unwrap();
    app.batch_execute("ALTER TABLE rows ADD COLUMN more int DEFAULT 1; ALTER TABLE rows RENAME TO others")
        .await
        .unwrap();
    app.batch_execute("ALTER TABLE others RENAME TO rows").await.unwrap();
    insert(&app, &mut next).await;
    change_leader(&cluster, &one, &two, 2).await;
    let reader = reader_of(&two).await;
    two.app().await.unwrap().batch_execute("VACUUM").await.unwrap();
    consume(&reader, &mut got).await.unwrap();
    let all = |next: i32| (0..next).chain([1_000_000]).collect::<BTreeSet<_>>();
    assert_eq!(got, all(next), "a change was missed");

    // The former leader still has its old logical slot. Once verified, that slot serves as its copy of the new leader's slot.
    let seen = slots(&one).await;
    assert!(!seen.iter().any(SlotSeen::is_ready_copy), "{seen:?}");
    until_ready(&cluster, (&two, 2), &one, &mut got, &mut next).await;
    insert(&two.app().await.unwrap(), &mut next).await;
    change_leader(&cluster, &two, &one, 3).await;
    consume(&reader_of(&one).await, &mut got).await.unwrap();
    assert_eq!(got, all(next), "a change was missed");
}

#[tokio::test]
async fn an_unverified_slot_copy_is_dropped_before_consumers_are_admitted() {
    let cluster = Cluster::new();
    let (one, two) = two_members(&cluster).await;
    make_slot(&reader_of(&one).await, "warehouse").await;
    assert_eq!(restart(&cluster, &one, &two, 1).await, ["warehouse"]);
    change_leader(&cluster, &one, &two, 2).await;
    assert_eq!(slots(&two).await, vec![]);
    let refused = consume(&reader_of(&two).await, &mut BTreeSet::new()).await.unwrap_err();
    assert_eq!(refused.code(), Some(&SqlState::UNDEFINED_OBJECT), "{refused:?}");

    // A leader keeps its own logical slots when it restarts and leads again. On the former leader, the old slot is not ready for a
    // failover.
    make_slot(&reader_of(&two).await, "mine").await;
    two.stop().await;
    two.start().await;
    two.lead(3, 4, &[&one], 1).await;
    two.instance.open_clients().await.unwrap();
    let names: Vec<String> = slots(&two).await.into_iter().map(|slot| slot.name).collect();
    assert_eq!(names, ["mine"]);
    let seen = slots(&one).await;
    assert!(matches!(&seen[..], [own] if own.name == "warehouse" && own.is_standbys_own()), "{seen:?}");
}

#[tokio::test]
async fn a_leader_verifies_no_slot_copy_until_its_own_unverified_copies_are_dropped() {
    let cluster = Cluster::new();
    let (one, two) = two_members(&cluster).await;
    make_slot(&reader_of(&one).await, "warehouse").await;
    assert_eq!(restart(&cluster, &one, &two, 1).await, ["warehouse"]);
    let end = lsn(&one.admin().await, "pg_current_wal_insert_lsn()").await;
    two.until_replayed(end).await;
    one.instance.fence().await.unwrap();
    two.instance.cut_upstream().await.unwrap();
    // The new leader has an unverified copy of the slot, which may miss changes. The former leader still has the original.
    two.lead(2, 3, &[&one], 1).await;
    let source = cluster.source(&two, &one, 2);
    let told = one.instance.copy_slots(&source).await.unwrap_err();
    assert!(matches!(told, InstanceError::SlotsNotSettled), "{told}");
    one.start().await;
    one.instance.follow(&source).await.unwrap();
    one.until_streaming().await;
    for _ in 0..3 {
        one.instance.sync_slot_copies(&source).await.unwrap();
        let seen = slots(&one).await;
        assert!(seen.len() == 1 && !seen.iter().any(SlotSeen::is_ready_copy), "{seen:?}");
    }
    two.open_settled().await;
    assert_eq!(slots(&two).await, vec![]);
    // Once the new leader has dropped its incomplete copy, the former leader drops the original logical slot too. No user can create a
    // logical slot on this standby, and no consumer could continue from it.
    let gone = async || {
        one.instance.sync_slot_copies(&source).await.unwrap();
        slots(&one).await.is_empty().then_some(())
    };
    until("the former leader's slot is dropped", gone).await;
}

#[tokio::test]
async fn a_copy_is_dropped_with_its_slot_and_an_unreachable_leader_blocks_no_start() {
    let cluster = Cluster::new();
    let (one, two) = two_members(&cluster).await;
    let reader = reader_of(&one).await;
    for name in ["warehouse", "other"] {
        make_slot(&reader, name).await;
    }
    assert_eq!(restart(&cluster, &one, &two, 1).await, ["other", "warehouse"]);
    // When a logical slot is dropped on the leader, the standby drops its copy. A slot that originated on the standby is treated
    // differently, because no other member may have it.
    reader.batch_execute("SELECT pg_drop_replication_slot('other')").await.unwrap();
    let source = cluster.source(&one, &two, 1);
    let gone = async || {
        two.instance.sync_slot_copies(&source).await.unwrap();
        let seen = slots(&two).await;
        matches!(&seen[..], [copy] if copy.name == "warehouse").then_some(())
    };
    until("the copy is dropped", gone).await;
    two.stop().await;
    one.instance.fence().await.unwrap();
    assert!(two.instance.copy_slots(&source).await.is_err());
    two.start().await;
    assert_eq!(slots(&two).await.len(), 1);
}

#[tokio::test]
async fn a_slot_copy_is_verified_again_after_its_catalog_rows_were_unprotected() {
    let cluster = Cluster::new();
    let (one, two) = two_members(&cluster).await;
    let (app, reader) = (one.app().await.unwrap(), reader_of(&one).await);
    let (mut got, mut next) = (BTreeSet::new(), 0);
    make_slot(&reader, "warehouse").await;
    assert_eq!(restart(&cluster, &one, &two, 1).await, ["warehouse"]);
    until_ready(&cluster, (&one, 1), &two, &mut got, &mut next).await;

    // Drop the standby's physical slot. The leader then retains no catalog rows for the slot copy, while the original slot advances.
    let (admin, incarnation) = (one.admin().await, two.incarnation());
    let catalog_xmin = "(SELECT catalog_xmin FROM pg_replication_slots WHERE slot_name = 'warehouse')";
    let before = value(&admin, catalog_xmin).await;
    let drop = format!(
        "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = '{incarnation}' AND active; \
         SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '{incarnation}' AND NOT active"
    );
    let slot_of_two = format!("(SELECT count(*) FROM pg_replication_slots WHERE slot_name = '{incarnation}')");
    let gone = async || {
        admin.batch_execute(&drop).await.unwrap();
        (value(&admin, &slot_of_two).await == "0").then_some(())
    };
    until("its slot is gone", gone).await;
    app.batch_execute("SET synchronous_commit = local").await.unwrap();
    let mut goes_on = async || {
        let before = value(&admin, catalog_xmin).await;
        let newer = async || {
            insert(&app, &mut next).await;
            admin.batch_execute("CHECKPOINT").await.unwrap();
            consume(&reader, &mut got).await.unwrap();
            (value(&admin, catalog_xmin).await != before).then_some(())
        };
        until("the leader's slot needs newer rows", newer).await;
    };
    goes_on().await;
    admin.batch_execute(&format!("SELECT pg_create_physical_replication_slot('{incarnation}', true)")).await.unwrap();
    let kept = format!(
        "(SELECT coalesce(catalog_xmin::text, '') FROM pg_replication_slots WHERE slot_name = '{incarnation}')"
    );
    let told = async || (value(&admin, &kept).await == before).then_some(());
    until("it is told again to keep what may be gone", told).await;
    // Pause replay, so that the slot copy cannot advance to the position of the leader's slot.
    two.admin().await.batch_execute("SELECT pg_wal_replay_pause()").await.unwrap();
    goes_on().await;
    two.instance.sync_slot_copies(&cluster.source(&one, &two, 1)).await.unwrap();
    let seen = slots(&two).await;
    assert!(seen.len() == 1 && !seen.iter().any(SlotSeen::is_ready_copy), "{seen:?}");

    two.admin().await.batch_execute("SELECT pg_wal_replay_resume()").await.unwrap();
    until_ready(&cluster, (&one, 1), &two, &mut got, &mut next).await;
}

/// Returns a fenced leader, its caught-up standby with a verified slot copy, and the state file that records the verification.
async fn with_a_ready_copy(cluster: &Cluster) -> (Member, Member, PathBuf) {
    let (one, two) = two_members(cluster).await;
    make_slot(&reader_of(&one).await, "warehouse").await;
    assert_eq!(restart(cluster, &one, &two, 1).await, ["warehouse"]);
    until_ready(cluster, (&one, 1), &two, &mut BTreeSet::new(), &mut 0).await;
    let end = lsn(&one.admin().await, "pg_current_wal_insert_lsn()").await;
    two.until_replayed(end).await;
    one.instance.fence().await.unwrap();
    two.instance.cut_upstream().await.unwrap();
    let note = two.instance.config().data_dir.with_extension("slot-copies");
    (one, two, note)
}

#[tokio::test]
async fn only_consumers_wait_while_the_slot_copies_cannot_be_settled() {
    let cluster = Cluster::new();
    let (one, two, note) = with_a_ready_copy(&cluster).await;
    two.lead(2, 3, &[&one], 1).await;
    // Replace the state file with a directory. An unreadable state file verifies no slot copy, and pgstead cannot remove this one.
    std::fs::remove_file(&note).unwrap();
    std::fs::create_dir(&note).unwrap();
    two.instance.open_clients().await.unwrap();
    assert!(two.app().await.is_ok());
    assert!(two.login("pgstead_consumer", "consumers", "app").await.is_err());
    let gone = async || {
        let settled = two.instance.settle_waiting_consumers().await;
        assert!(settled.is_err(), "it cannot be removed");
        slots(&two).await.is_empty().then_some(())
    };
    until("the doubtful copies are dropped", gone).await;
    assert!(two.instance.settle_waiting_consumers().await.is_err());
    assert_eq!(value(&two.admin().await, "SHOW pgstead.slots_settled").await, "off");

    std::fs::remove_dir(&note).unwrap();
    two.instance.settle_waiting_consumers().await.unwrap();
    assert!(two.login("pgstead_consumer", "consumers", "app").await.is_ok());
    assert_eq!(value(&two.admin().await, "SHOW pgstead.slots_settled").await, "on");
}

#[tokio::test]
async fn a_slot_copy_that_fell_behind_its_verified_position_is_dropped() {
    let cluster = Cluster::new();
    let (one, two, note) = with_a_ready_copy(&cluster).await;
    // Simulate a crash that lost the slot's latest position: the state file now names a position that the slot has not reached.
    let held = std::fs::read_to_string(&note).unwrap();
    let mut held: serde_json::Value = serde_json::from_str(&held).unwrap();
    held["copies"]["warehouse"]["passes"] = "F/0".into();
    std::fs::write(&note, held.to_string()).unwrap();
    two.lead(2, 3, &[&one], 1).await;
    two.open_settled().await;
    assert_eq!(slots(&two).await, vec![]);
}
