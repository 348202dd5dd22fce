//! Tests logical slots across a change of leader on Postgres 17, which synchronizes slots to standbys. A consumer never misses a change,
//! and never receives a change that a failover could lose.

use crate::support::*;
use pgstead_replication::instance::Consumer;
use pgstead_replication::proc;
use pgstead_replication::{Instance, InstanceConfig};
use pgstead_types::slots::SlotSeen;
use pgstead_types::{Epoch, Secret, Tick};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::Duration;

const ROLE: &str = "pgstead_consumer";

fn consumer(password: &str) -> Consumer {
    Consumer { password: Secret::new(password), mark: format!("mark of {password}") }
}

fn set_logical_replication(member: &Member, logical_replication: bool) {
    let held = (*member.instance.config()).clone();
    member.instance.set_config(InstanceConfig { logical_replication, ..held });
}

async fn member(cluster: &Cluster, number: u128) -> Member {
    let member = cluster.member(number).await;
    member.use_newer_postgres();
    set_logical_replication(&member, true);
    member
}

async fn init_and_promote(leader: &Member, standbys: &[&Member]) {
    leader.init_from_template().await;
    leader.start().await;
    leader.lead(1, 2, standbys, 1).await;
    leader.instance.open_clients().await.unwrap();
}

async fn leader(cluster: &Cluster, standbys: &[&Member]) -> Member {
    let leader = member(cluster, 1).await;
    init_and_promote(&leader, standbys).await;
    leader.instance.ensure_consumer_role(Some(&consumer("consumers"))).await.unwrap();
    leader
}

/// Starts a cluster with a leader and a streaming standby on Postgres 17.
async fn pair() -> (Cluster, Member, Member) {
    let cluster = Cluster::new();
    let two = member(&cluster, 2).await;
    let one = leader(&cluster, &[&two]).await;
    cluster.join(&one, &two, 1).await;
    (cluster, one, two)
}

/// Connects to the application's database as the consumer role, which may create logical slots.
async fn consumer_of(member: &Member) -> tokio_postgres::Client {
    member.login(ROLE, "consumers", "app").await.unwrap()
}

async fn with_slot(leader: &Member) -> (tokio_postgres::Client, tokio_postgres::Client) {
    let (app, reader) = (leader.app().await.unwrap(), consumer_of(leader).await);
    app.batch_execute("CREATE TABLE rows (id int PRIMARY KEY)").await.unwrap();
    make_slot(&reader, "warehouse").await;
    (app, reader)
}

async fn make_slot(reader: &tokio_postgres::Client, name: &str) {
    let made = format!("SELECT pg_create_logical_replication_slot('{name}', 'test_decoding', failover => true)");
    reader.batch_execute(&made).await.unwrap();
}

/// Peeks at the slot's pending changes, saves their ids, and only then advances the slot, as a careful consumer does.
async fn consume(app: &tokio_postgres::Client, got: &mut BTreeSet<i32>) -> Result<(), tokio_postgres::Error> {
    let peek =
        "SELECT lsn::text, data FROM pg_logical_slot_peek_changes('warehouse', NULL, NULL, 'skip-empty-xacts', '1')";
    let mut end: Option<String> = None;
    for row in app.query(peek, &[]).await? {
        let data: String = row.get(1);
        // A line of `test_decoding` looks like `table public.rows: INSERT: id[integer]:7`.
        if let Some((_, id)) = data.split_once("INSERT: id[integer]:") {
            got.insert(id.parse().unwrap());
        }
        end = Some(row.get(0));
    }
    if let Some(end) = end {
        app.batch_execute(&format!("SELECT pg_replication_slot_advance('warehouse', '{end}')")).await?;
    }
    Ok(())
}

async fn copy_on(member: &Member) -> Option<SlotSeen> {
    let seen = member.instance.slots().await.ok()?;
    seen.slots.into_iter().find(|slot| slot.name == "warehouse" && slot.is_ready_copy())
}

/// Deadline for synchronizing a slot. Postgres restarts a failed slotsync worker after 10 s, and the worker sleeps up to 30 s between
/// rounds.
const COPY_TIME_MAX: Duration = Duration::from_secs(150);

/// Writes and consumes until the standby's slot copy is ready. That happens once the leader's slot has passed the position where the copy
/// started.
async fn until_copied(
    (app, reader): &(tokio_postgres::Client, tokio_postgres::Client),
    got: &mut BTreeSet<i32>,
    (leader, standby): (&Member, &Member),
    next: &mut i32,
) {
    let admin = leader.admin().await;
    let copied = async || {
        // A slot's `restart_lsn` advances only at a running-transactions record, which Postgres itself writes every 15 s.
        admin.batch_execute("SELECT pg_log_standby_snapshot()").await.unwrap();
        insert(app, next).await;
        consume(reader, got).await.unwrap();
        // An idle postmaster restarts the slotsync worker only once a minute. A connection wakes it, as the daemon's connections do in
        // production.
        drop(standby.admin().await);
        copy_on(standby).await
    };
    until_paced(COPY_TIME_MAX, "the slot is copied", copied).await;
}

async fn insert(app: &tokio_postgres::Client, next: &mut i32) {
    app.batch_execute(&format!("INSERT INTO rows VALUES ({next})")).await.unwrap();
    *next += 1;
}

async fn own_slots(member: &Member) -> Vec<String> {
    let seen = member.instance.slots().await.unwrap();
    let own = seen.slots.into_iter().filter(SlotSeen::is_standbys_own);
    let mut names: Vec<String> = own.map(|slot| slot.name).collect();
    names.sort();
    names
}

async fn shown(member: &Member, setting: &str) -> String {
    value(&member.admin().await, &format!("SHOW {setting}")).await
}

#[tokio::test]
async fn a_consumer_misses_no_change_over_a_failover_and_a_failback() {
    let (cluster, one, two) = pair().await;
    let clients = with_slot(&one).await;
    let (mut got, mut next) = (BTreeSet::new(), 0);
    until_copied(&clients, &mut got, (&one, &two), &mut next).await;
    // These commits are acknowledged, but the consumer does not read them before the failover.
    for _ in 0..20 {
        insert(&clients.0, &mut next).await;
    }

    make_slot(&clients.1, "late").await;
    let end = lsn(&one.admin().await, "pg_current_wal_insert_lsn()").await;
    two.until_replayed(end).await;
    one.instance.fence().await.unwrap();
    two.instance.cut_upstream().await.unwrap();
    two.lead(2, 3, &[&one], 1).await;
    // Drop the slot `late` on the new leader, as if it had been created too late to be synchronized.
    let drop_it = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'late'";
    two.admin().await.batch_execute(drop_it).await.unwrap();
    assert!(!two.log().contains("invalid value for parameter"), "a slot was named that was not there: {}", two.log());
    // The former leader rejoins without a rewind, and still has its original slots with the same names.
    let source = cluster.source(&two, &one, 2);
    one.start().await;
    one.instance.follow(&source).await.unwrap();
    one.until_streaming().await;
    two.instance.open_clients().await.unwrap();
    let clients = (two.app().await.unwrap(), consumer_of(&two).await);
    assert_eq!(own_slots(&one).await, ["late", "warehouse"]);
    retry_if_slow(async || one.instance.drop_slots_left_over(&source).await).await;
    // A leftover slot is kept if the new leader has no slot of that name, because it is the last one left.
    assert_eq!(own_slots(&one).await, ["late"]);
    consume(&clients.1, &mut got).await.unwrap();
    assert_eq!(got, (0..next).collect(), "a change was missed");
    until_copied(&clients, &mut got, (&two, &one), &mut next).await;
    // A synchronized copy of a slot must never be dropped as a leftover.
    retry_if_slow(async || one.instance.drop_slots_left_over(&source).await).await;
    assert!(copy_on(&one).await.is_some());

    two.instance.fence().await.unwrap();
    one.instance.cut_upstream().await.unwrap();
    one.lead(3, 4, &[&two], 1).await;
    two.start().await;
    two.instance.follow(&cluster.source(&one, &two, 3)).await.unwrap();
    one.instance.open_clients().await.unwrap();
    let (app, reader) = (one.app().await.unwrap(), consumer_of(&one).await);
    insert(&app, &mut next).await;
    consume(&reader, &mut got).await.unwrap();
    assert_eq!(got, (0..next).collect(), "a change was missed");
}

#[tokio::test]
async fn a_consumer_receives_no_change_that_a_failover_could_lose() {
    let (cluster, one, two) = pair().await;
    let clients = with_slot(&one).await;
    let (mut got, mut next) = (BTreeSet::new(), 0);
    until_copied(&clients, &mut got, (&one, &two), &mut next).await;
    let before = got.clone();

    // Disconnect the standby, so that the next commit exists only on the leader.
    two.instance.cut_upstream().await.unwrap();
    let (app, reader) = clients;
    app.batch_execute("SET synchronous_commit = local; INSERT INTO rows VALUES (1000000)").await.unwrap();
    reader.batch_execute("SET statement_timeout = '2s'").await.unwrap();
    let refused = consume(&reader, &mut got).await.unwrap_err();
    assert_eq!(refused.code(), Some(&tokio_postgres::error::SqlState::QUERY_CANCELED), "{refused:?}");
    assert_eq!(got, before, "it was sent what only the leader has");

    // Decoding resumes once another standby forms the sync set, because `synchronized_standby_slots` follows the sync set.
    let three = member(&cluster, 3).await;
    let set = set_of(&[&three], 1);
    let admitted = incarnations(&[&two, &three]);
    one.instance.update_sync_set(Epoch(1), &set, &admitted).await.unwrap();
    cluster.join(&one, &three, 1).await;
    reader.batch_execute("SET statement_timeout = '60s'").await.unwrap();
    consume(&reader, &mut got).await.unwrap();
    assert!(got.contains(&1_000_000));
}

/// The slotsync worker's session on the leader is idle between two rounds of synchronization.
#[tokio::test]
async fn the_slotsync_worker_ignores_idle_session_timeout() {
    let (cluster, one, two) = pair().await;
    let idle = "ALTER ROLE pgstead_replication SET idle_session_timeout = '1ms'";
    one.admin().await.batch_execute(idle).await.unwrap();
    two.instance.cut_upstream().await.unwrap();
    two.instance.follow(&cluster.source(&one, &two, 1)).await.unwrap();
    two.until_streaming().await;
    let (_app, reader) = with_slot(&one).await;
    for name in ["warehouse", "later"] {
        if name == "later" {
            make_slot(&reader, name).await;
        }
        let begun = async || {
            drop(two.admin().await);
            let seen = two.instance.slots().await.ok()?;
            seen.slots.iter().any(|slot| slot.name == name && slot.synced).then_some(())
        };
        until_paced(COPY_TIME_MAX, "the worker has seen the slot", begun).await;
    }
    assert!(!one.log().contains("due to idle-session timeout"), "{}", one.log());
}

/// Settings for slot synchronization wait for the next start. Early releases of Postgres 17 shut down the postmaster if a reload enables
/// them.
#[tokio::test]
async fn slot_sync_settings_are_loaded_only_after_a_restart() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.member(1).await, cluster.member(2).await);
    for member in [&one, &two] {
        member.use_newer_postgres();
    }
    init_and_promote(&one, &[&two]).await;
    cluster.join(&one, &two, 1).await;
    let receiver = two.instance.receiver_pid().await;
    for member in [&one, &two] {
        set_logical_replication(member, true);
        assert!(!member.instance.has_loaded_config());
        member.instance.reload().await.unwrap();
        for (setting, expected) in [
            ("wal_level", "replica"),
            ("sync_replication_slots", "off"),
            ("hot_standby_feedback", "off"),
            ("synchronized_standby_slots", ""),
        ] {
            assert_eq!(shown(member, setting).await, expected, "{setting}");
        }
        assert!(!member.log().contains("cannot be changed without restarting"), "{}", member.log());
        assert_eq!(member.instance.slots().await.unwrap().logical, Some(false));
    }
    assert!(!shown(&two, "primary_conninfo").await.contains("dbname"));
    assert_eq!(two.instance.receiver_pid().await, receiver, "the WAL receiver was restarted needlessly");
    // A restarted daemon must also know that this Postgres was started without slot synchronization.
    let two = two.reopened().await;
    two.instance.reload().await.unwrap();
    assert_eq!(shown(&two, "sync_replication_slots").await, "off");

    let restart = async |member: &Member| {
        member.stop().await;
        member.start().await;
        let source = cluster.source(&one, member, 1);
        member.instance.follow(&source).await.unwrap();
        member.until_streaming().await;
    };
    restart(&two).await;
    for (setting, expected) in
        [("wal_level", "logical"), ("sync_replication_slots", "on"), ("hot_standby_feedback", "on")]
    {
        assert_eq!(shown(&two, setting).await, expected, "{setting}");
    }
    // `wal_level` stays `logical` when logical replication is turned off, also by an outdated record. With a logical slot left, Postgres
    // would not start otherwise.
    set_logical_replication(&two, false);
    let two = two.reopened().await;
    restart(&two).await;
    assert_eq!(shown(&two, "wal_level").await, "logical");
}

#[tokio::test]
async fn a_start_never_lowers_wal_level_below_that_of_the_control_file() {
    let cluster = Cluster::new();
    let (two, three) = (member(&cluster, 2).await, member(&cluster, 3).await);
    let one = leader(&cluster, &[&two, &three]).await;
    set_logical_replication(&two, false);
    cluster.join(&one, &two, 1).await;
    assert_eq!(shown(&two, "wal_level").await, "logical", "the leader's data needs it");
}

/// A frozen leader neither answers nor closes its connections, so the standby's slotsync worker blocks in the middle of a query.
#[tokio::test]
async fn a_promotion_does_not_wait_for_a_slotsync_worker_stuck_on_a_frozen_leader() {
    let (_cluster, one, two) = pair().await;
    let clients = with_slot(&one).await;
    let (mut got, mut next) = (BTreeSet::new(), 0);
    until_copied(&clients, &mut got, (&one, &two), &mut next).await;

    let frozen = proc::postgres_in(&one.instance.config().data_dir).unwrap();
    for process in &frozen {
        let _ = process.id().signal(Signal::STOP);
    }
    let admin = two.admin().await;
    let asks = "SELECT count(*)::text FROM pg_stat_activity WHERE backend_type = 'slotsync worker' AND wait_event LIKE 'Libpqwalreceiver%'";
    until("the worker waits for the leader", async || (value(&admin, asks).await == "1").then_some(())).await;
    assert!(two.instance.slot_worker_process().await.unwrap().is_some());

    let begun = Tick::now();
    two.instance.cut_upstream().await.unwrap();
    assert_eq!(two.instance.slot_worker_process().await.unwrap(), None, "it is there after the cut");
    two.lead(2, 3, &[], 0).await;
    let took = Tick::now().since(begun);
    assert_eq!(two.instance.slot_worker_process().await.unwrap(), None);
    for process in &frozen {
        let _ = process.id().signal(Signal::KILL);
    }
    // Without pgstead's intervention, Postgres would wait for the slotsync worker for as long as the leader is frozen.
    assert!(took < Duration::from_secs(60), "{took:?}");
}

#[tokio::test]
async fn the_consumer_role_can_be_disabled_and_the_owner_never_replicates() {
    let cluster = Cluster::new();
    let one = cluster.member(1).await;
    init_and_promote(&one, &[]).await;
    let replicates = async |role: &str| {
        let text =
            format!("SELECT count(*)::text FROM pg_roles WHERE rolname = '{role}' AND rolreplication AND rolcanlogin");
        value(&one.admin().await, &text).await == "1"
    };
    let tend = async |instance: &Instance, password: Option<&str>| {
        let consumer = password.map(consumer);
        instance.ensure_consumer_role(consumer.as_ref()).await.unwrap();
    };
    tend(&one.instance, Some("first")).await;
    assert!(replicates(ROLE).await && !replicates("app").await);
    // `pg_hba.conf` rejects the consumer role until logical replication is enabled and Postgres has restarted.
    assert!(one.login(ROLE, "first", "app").await.is_err());
    set_logical_replication(&one, true);
    one.stop().await;
    one.start().await;
    one.lead(2, 3, &[], 0).await;
    one.instance.open_clients().await.unwrap();
    let client = one.login(ROLE, "first", "app").await.unwrap();
    client.batch_execute("SELECT pg_create_logical_replication_slot('warehouse', 'test_decoding')").await.unwrap();
    let owner = one.app().await.unwrap();
    let refused = owner.batch_execute("SELECT pg_create_logical_replication_slot('mine', 'test_decoding')").await;
    assert_eq!(refused.unwrap_err().code(), Some(&tokio_postgres::error::SqlState::INSUFFICIENT_PRIVILEGE));

    // pgstead does not grant REPLICATION again after a user has revoked it, until the consumer's password changes. The old password then
    // stops working.
    one.admin().await.batch_execute(&format!("ALTER ROLE {ROLE} NOREPLICATION")).await.unwrap();
    tend(&one.instance, Some("first")).await;
    assert!(!replicates(ROLE).await);
    tend(&one.instance, Some("second")).await;
    assert!(replicates(ROLE).await);
    assert!(one.login(ROLE, "first", "app").await.is_err());
    drop(one.login(ROLE, "second", "app").await.unwrap());

    tend(&one.instance, None).await;
    tend(&one.instance, None).await;
    assert!(!replicates(ROLE).await);
    until("its sessions are gone", async || client.batch_execute("SELECT 1").await.is_err().then_some(())).await;
    assert!(one.login(ROLE, "second", "app").await.is_err());
    tend(&one.instance, Some("second")).await;
    drop(one.login(ROLE, "second", "app").await.unwrap());
    // `pg_hba.conf` rejects the consumer right after the reload, before the role itself is disabled.
    set_logical_replication(&one, false);
    one.instance.reload().await.unwrap();
    assert!(one.login(ROLE, "second", "app").await.is_err());
    assert!(!one.log().contains("SCRAM-SHA-256$"), "the log has what the password is checked by");
}

/// Postgres counts acknowledgements by `application_name`, which any role with REPLICATION can choose freely.
#[tokio::test]
async fn a_wal_sender_whose_name_does_not_match_its_certificate_is_terminated() {
    let cluster = Cluster::new();
    let (two, three) = (cluster.member(2).await, cluster.member(3).await);
    let one = cluster.leader(1, &[&two, &three], 1).await;
    cluster.join(&one, &two, 1).await;
    cluster.join(&one, &three, 1).await;
    one.primary().await;
    assert_eq!(one.instance.take_false_sender(), None);

    three.instance.cut_upstream().await.unwrap();
    three.instance.follow(&cluster.source(&one, &two, 1)).await.unwrap();
    let name = three.incarnation().to_string();
    let seen = async || {
        let senders = one.primary().await.senders;
        assert!(senders.iter().all(|sender| sender.incarnation != Some(three.incarnation())), "{senders:?}");
        one.instance.take_false_sender()
    };
    assert_eq!(until("it is seen", seen).await, name);
    let ended = async || one.log().contains("terminating connection due to administrator command").then_some(());
    until("it was ended", ended).await;
    // A standby whose `application_name` matches its certificate stays connected.
    three.instance.cut_upstream().await.unwrap();
    one.primary().await;
    one.instance.take_false_sender();
    three.instance.follow(&cluster.source(&one, &three, 1)).await.unwrap();
    three.until_streaming().await;
    two.until_streaming().await;
    assert_eq!(one.primary().await.senders.iter().filter_map(|sender| sender.incarnation).count(), 2);
    assert_eq!(one.instance.take_false_sender(), None);
}

#[tokio::test]
async fn placeholder_slots_are_reserved_for_members_and_a_promotion_needs_no_free_slot() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.member(1).await, cluster.member(2).await);
    let (three, four) = (cluster.member(3).await, cluster.member(4).await);
    one.settings(&[("max_replication_slots", "4")]);
    init_and_promote(&one, &[]).await;
    retry_if_slow(async || one.instance.ensure_placeholder_slots().await).await;
    retry_if_slow(async || one.instance.ensure_placeholder_slots().await).await;
    let seen = one.instance.slots().await.unwrap();
    assert_eq!((seen.total, seen.slots_max), (0, Some(0)), "places are nobody's slots: {seen:?}");
    let admin = one.admin().await;
    let made = admin.batch_execute("SELECT pg_create_physical_replication_slot('mine')").await;
    assert!(made.is_err(), "the place is held");

    let update = async |members: &[&Member]| {
        one.instance.update_sync_set(Epoch(1), &set_of(&[], 0), &incarnations(members)).await
    };
    update(&[&two, &three]).await.unwrap();
    assert_eq!(one.primary().await.slots, incarnations(&[&two, &three]));
    // A user drops the remaining placeholder slots and creates slots of their own, so no slot is free for the next member.
    let give =
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name LIKE 'pgstead_place_%'";
    admin.batch_execute(give).await.unwrap();
    admin
        .batch_execute("SELECT pg_create_physical_replication_slot('mine' || n) FROM generate_series(1, 2) AS n")
        .await
        .unwrap();
    let refused = update(&[&two, &three, &four]).await.unwrap_err();
    assert!(format!("{refused:?}").contains("all replication slots are in use"), "{refused:?}");
    let seen = one.primary().await;
    assert_eq!(seen.admitted, incarnations(&[&two, &three, &four]), "all the rest is done");
    assert_eq!(seen.slots, incarnations(&[&two, &three]));
    // A promotion also succeeds although one member's slot cannot be created.
    one.stop().await;
    one.start().await;
    one.lead(2, 3, &[&two, &three, &four], 0).await;
    assert_eq!(one.primary().await.slots, incarnations(&[&two, &three]));
    let admin = one.admin().await;
    admin.batch_execute("SELECT pg_drop_replication_slot('mine1')").await.unwrap();
    let admitted = incarnations(&[&two, &three, &four]);
    one.instance.update_sync_set(Epoch(2), &set_of(&[], 0), &admitted).await.unwrap();
    assert_eq!(one.primary().await.slots, admitted);
}
