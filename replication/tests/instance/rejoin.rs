//! Tests the rejoin of a diverged member: `pg_rewind` succeeds, or fails with an error that leads to a new base backup.

use crate::support::*;
use pgstead_replication::instance::{Divergence, InstanceError, SafetyCopy};
use pgstead_types::Bytes;
use pgstead_types::report::DataSeen;
use pgstead_types::{Epoch, Tick, Timeline};

/// A free-space value for the storage pool that is so large that only the file system limits a safety copy.
const EMPTY_POOL: Bytes = Bytes(u64::MAX);

/// Returns a leader with unacknowledged WAL, and its disconnected standby, which will take over.
async fn diverged(cluster: &Cluster) -> (Member, Member) {
    let new = cluster.member(2).await;
    let old = cluster.leader(1, &[&new], 1).await;
    cluster.join(&old, &new, 1).await;
    // Dirty enough pages that a checkpoint which Postgres spreads over time takes most of a minute.
    let pages = "CREATE TABLE pages AS SELECT generate_series(1, 100000) AS id";
    let rows = format!("{pages}; CREATE TABLE rows (id int); INSERT INTO rows VALUES (1)");
    old.app().await.unwrap().batch_execute(&rows).await.unwrap();
    new.instance.cut_upstream().await.unwrap();
    let alone = old.app().await.unwrap();
    alone
        .batch_execute("SET synchronous_commit = local; INSERT INTO rows SELECT generate_series(100, 5000)")
        .await
        .unwrap();
    (old, new)
}

async fn take_over(old: &Member, new: &Member) -> Divergence {
    take_over_in(old, new, 2).await
}

async fn take_over_in(old: &Member, new: &Member, epoch: u64) -> Divergence {
    // A rewound member returns as a new incarnation, so the new leader admits incarnation 2 of the old leader.
    old.become_incarnation(2);
    let (set, timeline) = (set_of(&[old], 1), Timeline(epoch as u32 + 1));
    new.instance.prepare_promotion(Epoch(epoch), timeline, Timeline(1), &set, &set.members).await.unwrap();
    let promoted = new.instance.promote(Epoch(epoch), timeline).await.unwrap();
    Divergence { timeline, fork: Some(promoted.fork_lsn) }
}

async fn rewind_and_follow(cluster: &Cluster, old: &Member, new: &Member, divergence: Divergence) {
    rewind_and_follow_in(cluster, old, new, divergence, 2, "1,2").await;
}

async fn rewind_and_follow_in(
    cluster: &Cluster,
    old: &Member,
    new: &Member,
    divergence: Divergence,
    epoch: u64,
    expected: &str,
) {
    let source = cluster.source(new, old, epoch);
    // Rewind right after the promotion. The test runs no checkpoint, so the rewind must request its own.
    let identity = old.instance.rewind_from(&source, divergence, &|_| ()).await.unwrap();
    assert_eq!(identity.incarnation.number, 2);
    old.instance.start_standby(HOLDING).await.unwrap();
    old.instance.follow(&source).await.unwrap();
    old.until_streaming().await;
    new.instance.open_clients().await.unwrap();
    let app = new.app().await.unwrap();
    app.batch_execute("INSERT INTO rows VALUES (2)").await.unwrap();
    let written = lsn(&new.admin().await, "pg_current_wal_flush_lsn()").await;
    old.until_replayed(written).await;
    old.instance.open_clients().await.unwrap();
    let reader = old.app().await.unwrap();
    assert_eq!(value(&reader, "SELECT string_agg(id::text, ',' ORDER BY id) FROM rows").await, expected);
    assert_eq!(old.until_position().await.timeline, Timeline(epoch as u32 + 1));
}

/// Makes stopped data look as if it never had checksums: in the control file, and in the pages of `file`.
fn remove_checksums(data_dir: &std::path::Path, file: &str) {
    let mut control = std::fs::read(data_dir.join("global/pg_control")).unwrap();
    let at = (256..512).find(|at| crc32c::crc32c(&control[..*at]).to_le_bytes() == control[*at..*at + 4]).unwrap();
    control[252] = 0;
    let sum = crc32c::crc32c(&control[..at]).to_le_bytes();
    control[at..at + 4].copy_from_slice(&sum);
    std::fs::write(data_dir.join("global/pg_control"), control).unwrap();
    let mut pages = std::fs::read(data_dir.join(file)).unwrap();
    pages.chunks_mut(8192).for_each(|page| page[8..10].fill(0));
    std::fs::write(data_dir.join(file), pages).unwrap();
}

#[tokio::test]
async fn data_without_checksums_and_with_a_folded_tablespace_is_rewound_from_a_leader_that_has_them() {
    let cluster = Cluster::new();
    let new = cluster.member(2).await;
    let old = cluster.leader(1, &[&new], 1).await;
    let superuser = old.admin().await;
    // The standby is copied afterwards, so nothing could acknowledge these commits yet.
    superuser.batch_execute("SET synchronous_commit = local").await.unwrap();
    superuser.batch_execute("CREATE TABLESPACE fast LOCATION ''").await.unwrap();
    superuser.batch_execute("GRANT CREATE ON TABLESPACE fast TO PUBLIC").await.unwrap();
    cluster.join(&old, &new, 1).await;
    let app = old.app().await.unwrap();
    app.batch_execute("CREATE TABLE rows TABLESPACE fast AS SELECT 1 AS id").await.unwrap();
    new.instance.cut_upstream().await.unwrap();
    app.batch_execute("SET synchronous_commit = local; INSERT INTO rows VALUES (100)").await.unwrap();
    old.stop().await;
    // No WAL names the pages of `template1`, so the rewind keeps them.
    remove_checksums(&old.instance.config().data_dir, "base/1/1259");
    assert!(!old.instance.has_checksums().await.unwrap());

    let divergence = take_over(&old, &new).await;
    rewind_and_follow(&cluster, &old, &new, divergence).await;
    let kept = old.login_locally("template1").await;
    assert_eq!(value(&kept, "SELECT current_setting('data_checksums') FROM pg_class LIMIT 1").await, "on");
    let is_folded =
        "SELECT (pg_tablespace_location(oid) = 'pg_tblspc/' || oid)::text FROM pg_tablespace WHERE spcname = 'fast'";
    assert_eq!(value(&kept, is_folded).await, "true");
}

#[tokio::test]
async fn a_fenced_leader_that_diverged_is_rewound_right_after_the_promotion() {
    let cluster = Cluster::new();
    let (old, new) = diverged(&cluster).await;
    old.instance.fence().await.unwrap();
    let divergence = take_over(&old, &new).await;
    rewind_and_follow(&cluster, &old, &new, divergence).await;
}

#[tokio::test]
async fn rules_that_admit_no_client_do_not_break_a_rewind_or_a_base_backup() {
    let cluster = Cluster::new();
    let (old, new) = diverged(&cluster).await;
    for member in [&old, &new] {
        crate::client_rules::enforce(member, serde_json::json!({ "allow": [] })).await;
    }
    old.instance.fence().await.unwrap();
    let divergence = take_over(&old, &new).await;
    new.instance.open_clients().await.unwrap();
    assert_eq!(new.app().await.unwrap_err().code().map(|code| code.code()), Some("28000"));
    let source = cluster.source(&new, &old, 2);
    old.instance.rewind_from(&source, divergence, &|_| ()).await.unwrap();
    // A second data directory for the same incarnation, which the leader already admits.
    let copy = cluster.member(3).await;
    let config =
        pgstead_replication::InstanceConfig { incarnation: old.incarnation(), ..(*copy.instance.config()).clone() };
    copy.instance.set_config(config);
    cluster.join(&new, &copy, 2).await;
}

#[tokio::test]
async fn timeouts_set_by_users_do_not_break_a_rewind() {
    let cluster = Cluster::new();
    let (old, new) = diverged(&cluster).await;
    old.instance.fence().await.unwrap();
    let divergence = take_over(&old, &new).await;
    let superuser = new.admin().await;
    superuser.batch_execute("SET synchronous_commit = local").await.unwrap();
    for time_out in ["idle_session_timeout", "statement_timeout", "lock_timeout", "idle_in_transaction_session_timeout"]
    {
        let set = format!("ALTER ROLE pgstead_rewind SET {time_out} = '1ms'");
        superuser.batch_execute(&set).await.unwrap();
    }
    rewind_and_follow(&cluster, &old, &new, divergence).await;
}

#[tokio::test]
async fn an_application_that_takes_every_connection_does_not_break_a_rewind() {
    let cluster = Cluster::new();
    let (old, new) = diverged(&cluster).await;
    old.instance.fence().await.unwrap();
    let divergence = take_over(&old, &new).await;
    new.instance.open_clients().await.unwrap();
    retry_if_slow(async || new.instance.ensure_internal_roles().await).await;
    let clients = new.take_every_connection().await;
    let source = cluster.source(&new, &old, 2);
    assert_eq!(old.instance.rewind_from(&source, divergence, &|_| ()).await.unwrap().incarnation.number, 2);
    old.start().await;
    drop(clients);
}

#[tokio::test]
async fn a_leader_that_had_promised_as_a_standby_and_was_fenced_again_is_rewound() {
    let cluster = Cluster::new();
    let (old, new) = diverged(&cluster).await;
    old.instance.fence().await.unwrap();
    old.start().await;
    old.instance.cut_upstream().await.unwrap();
    assert!(old.until_position().await > new.until_position().await, "it has more, and nobody was told of it");
    old.instance.fence().await.unwrap();
    let divergence = take_over(&old, &new).await;
    rewind_and_follow(&cluster, &old, &new, divergence).await;
}

#[tokio::test]
async fn a_member_that_was_rewound_under_load_starts_without_its_leader() {
    let cluster = Cluster::new();
    let (old, new) = diverged(&cluster).await;
    old.instance.fence().await.unwrap();
    let divergence = take_over(&old, &new).await;
    new.instance.open_clients().await.unwrap();
    let app = new.app().await.unwrap();
    app.batch_execute("SET synchronous_commit = local").await.unwrap();
    let load = tokio::spawn(async move {
        while app.batch_execute("INSERT INTO rows SELECT generate_series(10000, 10020)").await.is_ok() {}
    });
    let source = cluster.source(&new, &old, 2);
    old.instance.rewind_from(&source, divergence, &|_| ()).await.unwrap();
    old.instance.start_standby(HOLDING).await.unwrap();
    assert_eq!(old.until_position().await.timeline, Timeline(3));
    load.abort();
}

#[tokio::test]
async fn a_leader_that_is_lost_right_after_its_own_promotion_is_rewound_too() {
    let cluster = Cluster::new();
    let (first, second) = diverged(&cluster).await;
    first.instance.fence().await.unwrap();
    let divergence = take_over(&first, &second).await;
    second.instance.open_clients().await.unwrap();
    // Postgres spreads its checkpoint after a promotion over minutes, and until it ends `pg_rewind` sees the previous timeline.
    // Check for pgstead's fast checkpoint before the first rewind, because that rewind requests a checkpoint too.
    let admin = second.admin().await;
    let begun = Tick::now();
    while value(&admin, "SELECT timeline_id::text FROM pg_control_checkpoint()").await != "3" {
        assert!(Tick::now().since(begun).as_secs() < 20, "no checkpoint is written after the promotion");
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    rewind_and_follow(&cluster, &first, &second, divergence).await;
    first.instance.cut_upstream().await.unwrap();
    let alone = second.app().await.unwrap();
    let unacknowledged = "SET synchronous_commit = local; INSERT INTO rows SELECT generate_series(100, 5000)";
    alone.batch_execute(unacknowledged).await.unwrap();
    second.instance.fence().await.unwrap();
    let divergence = take_over_in(&second, &first, 3).await;
    rewind_and_follow_in(&cluster, &second, &first, divergence, 3, "1,2,2").await;
}

#[tokio::test]
async fn a_rewind_fails_if_the_leader_has_recycled_the_common_wal_and_a_base_backup_follows() {
    let cluster = Cluster::new();
    let (old, new) = diverged(&cluster).await;
    old.instance.fence().await.unwrap();
    let divergence = take_over(&old, &new).await;
    let admin = new.admin().await;
    // Remove the new leader's older WAL segments, as if that leader had been rebuilt recently.
    admin.batch_execute("SELECT pg_switch_wal(); CHECKPOINT").await.unwrap();
    let needed = lsn(&admin, "pg_current_wal_flush_lsn()").await.0 / (16 << 20);
    for entry in std::fs::read_dir(new.instance.config().data_dir.join("pg_wal")).unwrap().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.len() == 24 && u64::from_str_radix(&name[16..], 16).unwrap() < needed {
            std::fs::remove_file(entry.path()).unwrap();
        }
    }
    let source = cluster.source(&new, &old, 2);
    let made = old.instance.make_safety_copy(EMPTY_POOL, &|_| ()).await.unwrap();
    assert!(matches!(made, SafetyCopy::Made { .. }), "{made:?}");
    assert_eq!(old.instance.make_safety_copy(EMPTY_POOL, &|_| ()).await.unwrap(), SafetyCopy::AlreadyThere);
    let before = std::fs::read(old.instance.config().data_dir.join("global/pg_control")).unwrap();
    let error = old.instance.rewind_from(&source, divergence, &|_| ()).await.unwrap_err();
    assert!(matches!(error, InstanceError::RewindLacksWal { .. }), "{error}");
    // The failed rewind has changed the data directory, but the safety copy still has the original control file.
    let kept = old.instance.kept_data();
    assert_eq!(std::fs::read(kept.join("global/pg_control")).unwrap(), before);
    assert_eq!(old.instance.data_seen(None).await, DataSeen::Partial);
    assert!(old.instance.discard_partial().await.unwrap());
    old.instance.copy_from(&source, &|_| ()).await.unwrap();
    old.start().await;
    assert!(kept.exists(), "nothing else than what asks for it removes it");
    old.instance.discard_kept_data().await.unwrap();
    assert!(!kept.exists());
}

#[tokio::test]
async fn no_rewind_required_is_not_believed_of_data_beyond_the_fork() {
    let cluster = Cluster::new();
    let member = cluster.member(2).await;
    let leader = cluster.leader(1, &[&member], 1).await;
    cluster.join(&leader, &member, 1).await;
    member.stop().await;
    member.become_incarnation(2);
    let (epoch, set) = (Epoch(1), set_of(&[&member], 1));
    leader.instance.update_sync_set(epoch, &set, &set.members).await.unwrap();
    let source = cluster.source(&leader, &member, 1);
    let elsewhere = Divergence { timeline: Timeline(9), fork: None };
    let error = member.instance.rewind_from(&source, elsewhere, &|_| ()).await.unwrap_err();
    assert!(matches!(error, InstanceError::SourceElsewhere { found: Timeline(2), .. }), "{error}");
    assert!(matches!(member.instance.data_seen(None).await, DataSeen::Present(_)), "nothing was touched");
    let divergence = Divergence { timeline: Timeline(2), fork: Some(pgstead_types::Lsn(0)) };
    let error = member.instance.rewind_from(&source, divergence, &|_| ()).await.unwrap_err();
    assert!(matches!(error, InstanceError::RewindSkipped { .. }), "{error}");
    assert_eq!(member.instance.data_seen(None).await, DataSeen::Partial);
    // After the failed rewind, only a new base backup can bring the member back.
    assert!(member.instance.discard_partial().await.unwrap());
    member.instance.copy_from(&source, &|_| ()).await.unwrap();
    member.start().await;
}

#[tokio::test]
async fn superseded_data_makes_room_for_a_copy_and_current_data_never_does() {
    let cluster = Cluster::new();
    let member = cluster.member(2).await;
    let leader = cluster.leader(1, &[&member], 0).await;
    cluster.join(&leader, &member, 1).await;
    assert!(!member.instance.discard_superseded().await.unwrap());
    member.stop().await;
    assert!(!member.instance.discard_superseded().await.unwrap());
    member.become_incarnation(2);
    let set = set_of(&[&member], 0);
    leader.instance.update_sync_set(Epoch(1), &set, &set.members).await.unwrap();
    let source = cluster.source(&leader, &member, 1);
    assert!(matches!(member.instance.copy_from(&source, &|_| ()).await, Err(InstanceError::DataExists { .. })));
    assert!(member.instance.discard_superseded().await.unwrap());
    assert_eq!(member.instance.data_seen(None).await, DataSeen::Absent);
    assert_eq!(member.instance.copy_from(&source, &|_| ()).await.unwrap().incarnation.number, 2);
}
