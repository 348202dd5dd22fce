//! Tests election promises on a real Postgres. After a standby has cut its replication connection, the position that it reports covers
//! every acknowledged commit.

use crate::support::*;
use pgstead_replication::instance::{CutStep, InstanceError};
use pgstead_types::{Epoch, Lsn, Timeline};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Inserts rows one by one. For each acknowledged row it saves the id and an LSN just before the commit record.
#[derive(Clone, Default)]
struct Writer {
    acknowledged: Arc<Mutex<Vec<(i64, Lsn)>>>,
    stop: Arc<AtomicBool>,
}

impl Writer {
    async fn begin(leader: &Member) -> Self {
        let writer = Self::default();
        let app = leader.app().await.unwrap();
        app.batch_execute("CREATE TABLE rows (id bigint)").await.unwrap();
        let inner = writer.clone();
        tokio::spawn(async move {
            for id in 0.. {
                if inner.stop.load(Ordering::Relaxed) {
                    break;
                }
                let insert = format!("BEGIN; INSERT INTO rows VALUES ({id}); SELECT pg_current_wal_insert_lsn()::text");
                let Ok(messages) = app.simple_query(&insert).await else { break };
                let before: Lsn = messages
                    .iter()
                    .find_map(|message| match message {
                        tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0).map(|text| text.parse().unwrap()),
                        _ => None,
                    })
                    .unwrap();
                if app.batch_execute("COMMIT").await.is_err() {
                    break;
                }
                inner.acknowledged.lock().unwrap().push((id, before));
            }
        });
        writer
    }
    fn count(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }
    fn newest(&self) -> Lsn {
        self.acknowledged.lock().unwrap().last().map_or(Lsn(0), |(_, lsn)| *lsn)
    }
    async fn until_more(&self) {
        let wanted = self.count() + 10;
        until("commits go on", async || (self.count() >= wanted).then_some(())).await;
    }
    async fn all_are_on(&self, member: &Member) {
        let acknowledged: Vec<i64> = self.acknowledged.lock().unwrap().iter().map(|(id, _)| *id).collect();
        let client = member.login("app", PASSWORD, "app").await.unwrap();
        let found: Vec<i64> =
            client.query("SELECT id FROM rows", &[]).await.unwrap().iter().map(|row| row.get(0)).collect();
        let missing: Vec<&i64> = acknowledged.iter().filter(|id| !found.contains(id)).collect();
        assert!(missing.is_empty(), "{} of {} acknowledged rows are lost", missing.len(), acknowledged.len());
    }
}

#[tokio::test]
async fn the_position_covers_every_acknowledged_commit_if_any_step_of_the_cut_is_delayed() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let writer = Writer::begin(&leader).await;
    for held_up in CutStep::ALL {
        standby.until_streaming().await;
        writer.until_more().await;
        let inner = writer.clone();
        let hook = move |step: CutStep| -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
            let writer = inner.clone();
            Box::pin(async move {
                if step == held_up {
                    // Pause the disconnection of the standby at the step under test. Commits continue while its WAL receiver runs, and must
                    // stop once that has exited.
                    let wanted = writer.count() + 20;
                    let more = async {
                        while writer.count() < wanted {
                            tokio::time::sleep(Duration::from_millis(1)).await;
                        }
                    };
                    let _ = tokio::time::timeout(Duration::from_millis(500), more).await;
                }
            })
        };
        standby.instance.cut_upstream_watched(&hook).await.unwrap();
        let position = standby.until_position().await;
        assert!(writer.newest() < position.lsn, "{held_up:?}: {} is not below {position}", writer.newest());
        let count = writer.count();
        assert_eq!(standby.instance.receiver_pid().await, None);
        // Disconnecting the standby a second time gives the same WAL position, and no further commit was acknowledged in between.
        standby.instance.cut_upstream().await.unwrap();
        assert_eq!(standby.until_position().await, position);
        assert!(writer.count() <= count + 1, "{held_up:?}: at most the answer that was under way");
        if held_up != CutStep::Verified {
            standby.instance.follow(&cluster.source(&leader, &standby, 1)).await.unwrap();
        }
    }
    writer.stop.store(true, Ordering::Relaxed);
    standby.lead(2, 3, &[], 0).await;
    standby.instance.open_clients().await.unwrap();
    writer.all_are_on(&standby).await;
}

#[tokio::test]
async fn a_change_of_leader_keeps_its_connection_and_a_promise_needs_no_login() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    standby.settings(&[("log_connections", "on")]);
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let admin = standby.admin().await;
    let newest = "SELECT pid FROM pg_stat_activity WHERE application_name = 'pgstead' ORDER BY backend_start DESC";
    let logins = || standby.log().matches("connection authorized").count();
    standby.instance.reload().await.unwrap();
    let (kept, before) = (value(&admin, newest).await, logins());

    standby.instance.cut_upstream().await.unwrap();
    standby.instance.follow(&cluster.source(&leader, &standby, 1)).await.unwrap();
    standby.instance.cut_upstream().await.unwrap();
    assert!(before > 0 && logins() == before, "{}", standby.log());

    standby.until_position().await;
    standby.lead(2, 3, &[], 0).await;
    assert!(logins() > before, "only a new backend shows that clients are refused");
    standby.instance.open_clients().await.unwrap();
    standby.app().await.unwrap();
    assert_eq!(value(&admin, &format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {kept}")).await, "1");
}

#[tokio::test]
async fn a_wal_receiver_that_reconnects_during_a_cut_is_refused() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let (cut, on_leader) = (standby.instance.clone(), leader.clone());
    let hook = move |step: CutStep| -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
        let (instance, leader) = (cut.clone(), on_leader.clone());
        Box::pin(async move {
            if step != CutStep::CertificatesRemoved {
                return;
            }
            // Postgres still has the old `primary_conninfo`, so it starts another WAL receiver as soon as this one exits.
            let receiver = instance.receiver_process().await.unwrap().expect("it streams");
            receiver.signal(rustix::process::Signal::TERM).unwrap();
            let begun = pgstead_types::Tick::now();
            while !leader.log().contains("connection requires a valid client certificate") {
                assert!(pgstead_types::Tick::now().since(begun) < PATIENCE, "no receiver was refused");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            assert!(leader.primary().await.senders.is_empty());
        })
    };
    leader.settings(&[("log_connections", "on")]);
    leader.instance.reload().await.unwrap();
    standby.until_streaming().await;
    let logins = || leader.log().matches("replication connection authorized").count();
    let before = logins();
    standby.instance.cut_upstream_watched(&hook).await.unwrap();
    // The postmaster may still start a receiver that was requested before the reload. It has no certificate either.
    assert!(leader.primary().await.senders.is_empty());
    until("no receiver is left", async || standby.instance.receiver_pid().await.is_none().then_some(())).await;
    standby.until_position().await;
    assert_eq!(logins(), before, "{}", leader.log());
    standby.instance.follow(&cluster.source(&leader, &standby, 1)).await.unwrap();
    until("the log shows an admitted receiver", async || (logins() > before).then_some(())).await;
}

#[tokio::test]
async fn the_position_is_the_received_wal_while_replay_lags() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    standby.admin().await.batch_execute("SELECT pg_wal_replay_pause()").await.unwrap();
    let writer = Writer::begin(&leader).await;
    writer.until_more().await;
    let (instance, inner) = (standby.instance.clone(), writer.clone());
    let hook = move |step: CutStep| -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
        let (instance, writer) = (instance.clone(), inner.clone());
        Box::pin(async move {
            if step == CutStep::ConfigurationLoaded {
                // Emptying `primary_conninfo` has not stopped the WAL receiver while replay is paused. That is why the cut must terminate
                // it explicitly.
                assert!(instance.receiver_pid().await.is_some());
                let wanted = writer.count() + 10;
                while writer.count() < wanted {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        })
    };
    standby.instance.cut_upstream_watched(&hook).await.unwrap();
    let position = standby.until_position().await;
    let seen = standby.try_standby().await.unwrap();
    assert!(seen.replayed < position.lsn && writer.newest() < position.lsn, "{seen:?}");
    writer.stop.store(true, Ordering::Relaxed);
    standby.lead(2, 3, &[], 0).await;
    standby.instance.open_clients().await.unwrap();
    writer.all_are_on(&standby).await;
}

#[tokio::test]
async fn after_a_restart_the_position_is_unknown_until_the_wal_on_disk_is_replayed() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    standby.admin().await.batch_execute("SELECT pg_wal_replay_pause()").await.unwrap();
    let writer = Writer::begin(&leader).await;
    writer.until_more().await;
    let received = lsn(&standby.admin().await, "pg_last_wal_receive_lsn()").await;
    // Kill the standby while its replay lags. After the restart, `recovery_min_apply_delay` keeps it from replaying the WAL on its disk.
    standby.instance.fence().await.unwrap();
    let newest = writer.newest();
    standby.settings(&[("recovery_min_apply_delay", "1h")]);
    standby.start().await;
    assert_eq!(value(&standby.admin().await, "SELECT pg_last_wal_receive_lsn() IS NULL").await, "t");
    let delayed = "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'";
    let admin = standby.admin().await;
    until("replay is delayed", async || (value(&admin, delayed).await == "RecoveryApplyDelay").then_some(())).await;
    assert_eq!(standby.instance.position().await.unwrap(), None, "still replaying is no answer");
    standby.settings(&[("recovery_min_apply_delay", "0")]);
    standby.instance.reload().await.unwrap();
    standby.instance.cut_upstream().await.unwrap();
    let position = standby.until_position().await;
    assert!(position.lsn >= received && newest < position.lsn, "{position} is before {received} or {newest}");
    writer.stop.store(true, Ordering::Relaxed);
    standby.lead(2, 3, &[], 0).await;
    standby.instance.open_clients().await.unwrap();
    writer.all_are_on(&standby).await;
}

#[tokio::test]
async fn a_cut_of_a_stopped_member_holds_for_its_next_start() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    standby.stop().await;
    standby.instance.cut_upstream().await.unwrap();
    standby.start().await;
    assert_eq!(value(&standby.admin().await, "SHOW primary_conninfo").await, "");
    let seen = standby.try_standby().await.unwrap();
    assert_eq!((seen.upstream, seen.receiver), (None, None));
    assert!(matches!(leader.instance.cut_upstream().await, Err(InstanceError::NotAStandby)));
}

#[tokio::test]
async fn an_abandoned_promotion_leaves_no_history_files_of_skipped_timelines() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&one, &two], 1).await;
    cluster.join(&leader, &one, 1).await;
    cluster.join(&leader, &two, 1).await;
    assert!(matches!(
        one.instance.prepare_promotion(Epoch(2), Timeline(7), Timeline(1), &set_of(&[], 0), &incarnations(&[])).await,
        Err(InstanceError::NotCut { epoch: Epoch(1) })
    ));
    for standby in [&one, &two] {
        standby.instance.cut_upstream().await.unwrap();
    }
    leader.instance.fence().await.unwrap();
    let set = set_of(&[&two], 1);
    one.prepared(Epoch(2), Timeline(7), &set, &set.members).await;
    let pg_wal = one.instance.config().data_dir.join("pg_wal");
    assert!(pg_wal.join("00000006.history").exists());
    one.instance.fence().await.unwrap();
    one.start().await;
    assert!(!pg_wal.join("00000006.history").exists() && pg_wal.join("00000002.history").exists());

    // Another member is promoted instead. The member that was prepared for promotion must be able to follow it without a restart.
    one.prepared(Epoch(3), Timeline(8), &set, &set.members).await;
    two.lead(4, 9, &[&one], 1).await;
    one.instance.follow(&cluster.source(&two, &one, 4)).await.unwrap();
    one.until_streaming().await;
    let seen = one.try_standby().await.unwrap();
    assert_eq!(value(&one.admin().await, "SHOW synchronous_standby_names").await, "ANY 1 (\"pgstead_none\")");
    assert!(seen.upstream.is_some());
    assert_eq!(value(&one.admin().await, "SELECT count(*) FROM pg_replication_slots").await, "0");
}

#[tokio::test]
async fn preparing_keeps_out_every_client_also_one_in_the_middle_of_its_login() {
    use std::io::{Read, Write};
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    standby.instance.open_clients().await.unwrap();
    let reader = standby.app().await.unwrap();
    // Send only an SSLRequest. Its backend was forked under the open `pg_hba.conf` and now waits for the rest of the login.
    let mut halfway = std::net::TcpStream::connect(("127.0.0.1", standby.port())).unwrap();
    halfway.write_all(&[0, 0, 0, 8, 4, 210, 22, 47]).unwrap();
    let mut answer = [0];
    halfway.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"S");
    standby.instance.cut_upstream().await.unwrap();
    let set = set_of(&[], 0);
    standby.prepared(Epoch(2), Timeline(3), &set, &set.members).await;
    assert!(reader.batch_execute("SELECT 1").await.is_err(), "clients that were in are ended");
    assert!(standby.app().await.is_err(), "and no new one comes in");
    halfway.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    match halfway.read(&mut answer) {
        Ok(0) => {}
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
        other => panic!("a login that was half in goes on: {other:?}"),
    }
}

#[tokio::test]
async fn a_restarted_daemon_finishes_an_interrupted_promotion() {
    let cluster = Cluster::new();
    let member = cluster.member(1).await;
    member.init_from_template().await;
    member.start().await;
    let (epoch, timeline, set) = (Epoch(1), Timeline(2), set_of(&[], 0));
    member.prepared(epoch, timeline, &set, &set.members).await;
    let note = member.instance.config().run_dir.join("promotion.json");
    let promoting = tokio::spawn({
        let instance = member.instance.clone();
        async move { instance.promote(epoch, timeline).await }
    });
    until("the promotion is noted", async || note.exists().then_some(())).await;
    promoting.abort();
    let _ = promoting.await;
    let again = member.reopened().await;
    let promoted = again.instance.promote(epoch, timeline).await.unwrap();
    let seen = again.primary().await;
    assert_eq!((seen.epoch, seen.end_of_recovery), (Some(epoch), promoted.end_of_recovery));
    assert!(matches!(again.instance.promote(Epoch(2), timeline).await, Err(InstanceError::NotPrepared { .. })));
}
