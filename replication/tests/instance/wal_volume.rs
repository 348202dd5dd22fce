//! Tests members with `pg_wal` on a separate file system, through base backups, a rewind, a fork, and snapshots of the two file systems in
//! turn.

use crate::support::*;
use pgstead_replication::instance::{Divergence, InstanceError, SafetyCopy};
use pgstead_types::report::DataSeen;
use pgstead_types::{Bytes, Epoch, Timeline};
use std::fs;
use std::path::PathBuf;

const PLENTY: Bytes = Bytes(u64::MAX);

pub async fn with_wal_volume(cluster: &Cluster, number: u128) -> Member {
    let member = cluster.member(number).await;
    let mut config = (*member.instance.config()).clone();
    let wal_dir = config.data_dir.with_file_name("wal");
    let owner = config.run_as.unwrap();
    fs::create_dir(&wal_dir).unwrap();
    std::os::unix::fs::chown(&wal_dir, Some(owner.uid), Some(owner.gid)).unwrap();
    config.wal_dir = Some(wal_dir);
    member.instance.set_config(config);
    member
}

fn link(member: &Member) -> PathBuf {
    fs::read_link(member.instance.config().data_dir.join("pg_wal")).unwrap()
}

pub fn wal_directories(member: &Member) -> Vec<String> {
    let entries = fs::read_dir(member.instance.config().wal_dir.as_ref().unwrap()).unwrap();
    let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| name != "probe");
    names.sort();
    names
}

async fn leader_with_wal_volume(cluster: &Cluster, number: u128, standbys: &[&Member], needed: u8) -> Member {
    let leader = with_wal_volume(cluster, number).await;
    leader.instance.init_database(&bootstrap()).await.unwrap();
    leader.start().await;
    leader.lead(1, 2, standbys, needed).await;
    leader.instance.open_clients().await.unwrap();
    leader
}

#[tokio::test]
async fn each_incarnation_has_its_own_wal_directory_and_none_is_left_over() {
    let cluster = Cluster::new();
    let new = with_wal_volume(&cluster, 2).await;
    let old = leader_with_wal_volume(&cluster, 1, &[&new], 1).await;
    cluster.join(&old, &new, 1).await;
    for member in [&old, &new] {
        let incarnation = member.incarnation().to_string();
        assert_eq!(link(member), PathBuf::from("../wal").join(&incarnation));
        assert_eq!(wal_directories(member), [incarnation]);
        member.instance.check_self_contained().await.unwrap();
        assert!(member.instance.check_storage().await.unwrap() > Bytes(0));
    }
    let app = old.app().await.unwrap();
    app.batch_execute("CREATE TABLE rows (id int); INSERT INTO rows VALUES (1)").await.unwrap();
    new.instance.cut_upstream().await.unwrap();
    let alone = old.app().await.unwrap();
    alone.batch_execute("SET synchronous_commit = local; INSERT INTO rows VALUES (100)").await.unwrap();
    old.instance.fence().await.unwrap();

    old.become_incarnation(2);
    let set = set_of(&[&old], 1);
    new.instance.prepare_promotion(Epoch(2), Timeline(3), Timeline(1), &set, &set.members).await.unwrap();
    let fork = Some(new.instance.promote(Epoch(2), Timeline(3)).await.unwrap().fork_lsn);
    let made = old.instance.make_safety_copy(PLENTY, &|_| ()).await.unwrap();
    assert!(matches!(made, SafetyCopy::Made { .. }), "{made:?}");
    // `pg_rewind` changes the WAL in place, so the safety copy must have its own `pg_wal` instead of a symlink.
    let kept = old.instance.kept_data().join("pg_wal");
    assert!(fs::symlink_metadata(&kept).unwrap().is_dir() && fs::read_dir(&kept).unwrap().count() > 1);
    let source = cluster.source(&new, &old, 2);
    old.instance.rewind_from(&source, Divergence { timeline: Timeline(3), fork }, &|_| ()).await.unwrap();
    old.start().await;
    old.instance.follow(&source).await.unwrap();
    old.until_streaming().await;
    let admin = new.admin().await;
    for _ in 0..4 {
        admin.batch_execute("SELECT pg_switch_wal(); CHECKPOINT").await.unwrap();
    }
    old.until_replayed(lsn(&admin, "pg_current_wal_flush_lsn()").await).await;
    old.stop().await;

    // Rebuild the member while its old data is kept. The new incarnation must get its own WAL directory, and no other WAL directory may
    // remain.
    old.become_incarnation(3);
    let data_dir = old.instance.config().data_dir.clone();
    old.instance.discard_kept_data().await.unwrap();
    fs::rename(&data_dir, old.instance.kept_data()).unwrap();
    let set = set_of(&[&old], 1);
    new.instance
        .update_sync_set_within(Epoch(2), &set, &set.members, std::time::Duration::from_secs(20))
        .await
        .unwrap();
    let source = cluster.source(&new, &old, 2);
    let segments = || {
        let entries = fs::read_dir(old.instance.kept_data().join("pg_wal")).unwrap();
        entries.filter(|entry| entry.as_ref().unwrap().file_name().len() == 24).count()
    };
    let before = segments();
    old.instance.copy_from(&source, &|_| ()).await.unwrap();
    // The kept data now contains its own `pg_wal`, with only the segments that its crash recovery needs.
    assert_eq!(wal_directories(&old), [old.incarnation().to_string()]);
    let kept = old.instance.kept_data();
    assert!(fs::symlink_metadata(kept.join("pg_wal")).unwrap().is_dir() && !kept.join("pg_wal.new").exists());
    assert!((1..before).contains(&segments()), "{before} segments before, {} after", segments());
    old.start().await;
    old.stop().await;
    old.instance.discard_kept_data().await.unwrap();
    assert_eq!(wal_directories(&old), [old.incarnation().to_string()]);
    old.become_incarnation(4);
    assert!(old.instance.discard_superseded().await.unwrap());
    assert_eq!(wal_directories(&old), [] as [String; 0]);
}

#[tokio::test]
async fn a_foreign_pg_wal_link_is_refused_and_the_relative_link_survives_a_volume_copy() {
    let cluster = Cluster::new();
    let source = leader_with_wal_volume(&cluster, 1, &[], 0).await;
    let of = source.incarnation().member;
    source.stop().await;
    // Copy the volume as a storage snapshot would: the data directory, the WAL directory, and the unchanged `pg_wal` symlink.
    let fork = with_wal_volume(&cluster, 3).await;
    let (from, to) = (source.instance.config(), fork.instance.config());
    fs::remove_dir(to.wal_dir.as_ref().unwrap()).unwrap();
    let volume = to.data_dir.parent().unwrap();
    for name in ["data", "wal", "data.identity"] {
        copy(&from.data_dir.with_file_name(name), volume);
    }
    let mut without = (*to).clone();
    without.wal_dir = None;
    fork.instance.set_config(without);
    let refused = fork.instance.adopt_data(of, None).await.unwrap_err();
    assert!(format!("{refused:?}").contains("outside of its volume"), "{refused:?}");
    fork.instance.set_config((*to).clone());
    fork.instance.adopt_data(of, None).await.unwrap();
    assert_eq!(link(&fork), link(&source));
    fork.start().await;
    fork.stop().await;
    // An absolute `pg_wal` symlink is refused, because in a copy of the volume it would still point to the source's WAL.
    let data_dir = &from.data_dir;
    fs::remove_file(data_dir.join("pg_wal")).unwrap();
    let whole = from.wal_dir.as_ref().unwrap().join(source.incarnation().to_string());
    std::os::unix::fs::symlink(whole, data_dir.join("pg_wal")).unwrap();
    let refused = source.instance.check_self_contained().await;
    assert!(matches!(refused, Err(InstanceError::Elsewhere { .. })), "{refused:?}");
}

#[expect(clippy::disallowed_methods, reason = "a program that only this test runs")]
fn copy(from: &std::path::Path, into: &std::path::Path) {
    assert!(std::process::Command::new("cp").arg("-a").arg(from).arg(into).status().unwrap().success());
}

#[tokio::test]
async fn a_checkpoint_between_two_snapshots_matters_only_if_it_removes_needed_wal() {
    let cluster = Cluster::new();
    let leader = leader_with_wal_volume(&cluster, 1, &[], 0).await;
    leader.settings(&[("wal_keep_size", "0"), ("max_wal_size", "32MB")]);
    leader.instance.reload().await.unwrap();
    let admin = leader.admin().await;
    let needed = leader.instance.wal_needed().await.unwrap().unwrap();
    assert!(leader.instance.still_has_wal(&needed).await.unwrap());
    admin.batch_execute("CHECKPOINT").await.unwrap();
    assert!(leader.instance.still_has_wal(&needed).await.unwrap(), "all that it needs is there");
    for _ in 0..4 {
        admin.batch_execute("SELECT pg_switch_wal(); CHECKPOINT").await.unwrap();
    }
    assert!(!leader.instance.still_has_wal(&needed).await.unwrap());
    // A stopped member keeps the WAL that its snapshot needs, and a member without data needs no WAL for a snapshot.
    leader.stop().await;
    let needed = leader.instance.wal_needed().await.unwrap().unwrap();
    assert!(leader.instance.still_has_wal(&needed).await.unwrap());
    let empty = with_wal_volume(&cluster, 2).await;
    assert_eq!(empty.instance.wal_needed().await.unwrap(), None);
    assert!(matches!(empty.instance.data_seen(None).await, DataSeen::Absent));
}
