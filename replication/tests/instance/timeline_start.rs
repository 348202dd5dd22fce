//! Tests that a standby which fetches the start of a new timeline streams no WAL twice, and that a copy of a standby can follow the leader.

use crate::support::*;
use pgstead_replication::instance::{StartOffer, TimelineStart};
use pgstead_types::{Epoch, Lsn, Position, Timeline};

const SEGMENT_BYTES: u64 = 16 << 20;

async fn offer(leader: &Member, standby: &Member, epoch: u64) -> StartOffer {
    let from = standby.until_position().await;
    leader.instance.offer_timeline_start(Epoch(epoch), standby.incarnation(), from).await.unwrap()
}

async fn start_for(leader: &Member, standby: &Member) -> TimelineStart {
    let StartOffer::Start(start) = offer(leader, standby, 2).await else { panic!("the leader offers nothing") };
    start
}

/// The server log's lines about the starts of streams, after the first `skipped`.
fn streams(member: &Member, skipped: usize) -> Vec<String> {
    let starts = |line: &&str| line.contains("started streaming WAL") || line.contains("restarted WAL streaming");
    member.log().lines().filter(starts).skip(skipped).map(str::to_string).collect()
}

#[tokio::test]
async fn a_standby_with_the_start_of_the_timeline_streams_only_from_the_next_segment() {
    let cluster = Cluster::new();
    let (new, behind, paused) = (cluster.member(2).await, cluster.member(3).await, cluster.member(4).await);
    let old = cluster.leader(1, &[&new, &behind, &paused], 1).await;
    for standby in [&new, &behind, &paused] {
        cluster.join(&old, standby, 1).await;
    }
    let app = old.app().await.unwrap();
    app.batch_execute("CREATE TABLE rows AS SELECT generate_series(1, 1000)").await.unwrap();
    let written = lsn(&old.admin().await, "pg_current_wal_flush_lsn()").await;
    for standby in [&behind, &paused] {
        standby.until_replayed(written).await;
        standby.instance.cut_upstream().await.unwrap();
    }
    app.batch_execute("INSERT INTO rows SELECT generate_series(1, 1000)").await.unwrap();
    old.stop().await;
    old.start().await;
    new.instance.cut_upstream().await.unwrap();
    assert!(matches!(offer(&new, &old, 2).await, StartOffer::NotPromoted));
    new.lead(2, 5, &[&old, &behind, &paused], 1).await;
    let fork = new.primary().await.fork_lsn;
    let next = Lsn((fork.0 / SEGMENT_BYTES + 1) * SEGMENT_BYTES);
    let stranger = cluster.member(9).await.incarnation();
    let refused = new.instance.offer_timeline_start(Epoch(2), stranger, old.until_position().await).await.unwrap();
    assert!(matches!(refused, StartOffer::Nothing));

    for standby in [&old, &behind] {
        let (start, before) = (start_for(&new, standby).await, streams(standby, 0).len());
        standby.instance.follow_with(&cluster.source(&new, standby, 2), Some(&start)).await.unwrap();
        let began = until("it streams", async || streams(standby, before).into_iter().next()).await;
        assert!(began.ends_with(&format!("at {next} on timeline 5")), "{began}");
    }

    // Until replay has reached the new timeline, the member must not promise with its old position. A restart finds the fetched WAL.
    let admin = paused.admin().await;
    admin.batch_execute("SELECT pg_wal_replay_pause()").await.unwrap();
    let is_paused = async || (value(&admin, "SELECT pg_get_wal_replay_pause_state()").await == "paused").then_some(());
    until("replay is paused", is_paused).await;
    let start = start_for(&new, &paused).await;
    paused.instance.follow_with(&cluster.source(&new, &paused, 2), Some(&start)).await.unwrap();
    paused.instance.cut_upstream().await.unwrap();
    assert_eq!(paused.try_standby().await.unwrap().expects, Some(Timeline(5)));
    paused.stop().await;
    paused.instance.forget_timelines_after(Timeline(2)).await.unwrap();
    paused.start().await;
    assert_eq!(paused.until_position().await, Position { timeline: Timeline(2), lsn: fork });

    new.instance.open_clients().await.unwrap();
    new.app().await.unwrap().batch_execute("INSERT INTO rows VALUES (0)").await.unwrap();
    behind.until_replayed(lsn(&new.admin().await, "pg_current_wal_flush_lsn()").await).await;
    assert_eq!(value(&behind.login_locally("app").await, "SELECT count(*) FROM rows").await, "2001");
    behind.stop().await;
    behind.start().await;
    assert_eq!(behind.until_position().await.timeline, Timeline(5));
}

#[tokio::test]
async fn a_standby_starts_although_its_receiver_left_the_first_segment_of_a_timeline_unwritten() {
    let cluster = Cluster::new();
    let (new, standby) = (cluster.member(2).await, cluster.member(3).await);
    let old = cluster.leader(1, &[&new, &standby], 1).await;
    for member in [&new, &standby] {
        cluster.join(&old, member, 1).await;
    }
    old.app().await.unwrap().batch_execute("CREATE TABLE rows AS SELECT generate_series(1, 1000)").await.unwrap();
    old.stop().await;
    new.instance.cut_upstream().await.unwrap();
    standby.instance.cut_upstream().await.unwrap();
    let end = standby.until_position().await;
    standby.stop().await;
    new.lead(2, 3, &[&standby], 1).await;

    // This is what a WAL receiver leaves when the disk is full at its first write on the new timeline.
    let pg_wal = |member: &Member| member.instance.config().data_dir.join("pg_wal");
    let (from, to) = (pg_wal(&new), pg_wal(&standby));
    let (history, first) = (to.join("00000003.history"), format!("00000003{:016X}", end.lsn.0 / SEGMENT_BYTES));
    std::fs::copy(from.join("00000003.history"), &history).unwrap();
    std::fs::File::create(to.join(&first)).unwrap().set_len(SEGMENT_BYTES).unwrap();
    for path in [history, to.join(&first)] {
        pgstead_nofollow::set_owner_and_mode(path, &from.join(&first).metadata().unwrap()).unwrap();
    }

    standby.start().await;
    assert_eq!(standby.until_position().await, end);
    standby.instance.follow(&cluster.source(&new, &standby, 2)).await.unwrap();
    standby.until_replayed(lsn(&new.admin().await, "pg_current_wal_flush_lsn()").await).await;
    assert_eq!(value(&standby.login_locally("app").await, "SELECT count(*) FROM rows").await, "1000");
}

#[tokio::test]
async fn a_compressed_copy_of_a_standby_follows_the_leader() {
    let cluster = Cluster::new();
    let (source, copier) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&source, &copier], 1).await;
    cluster.join(&leader, &source, 1).await;
    let app = leader.app().await.unwrap();
    app.batch_execute("CREATE TABLE rows AS SELECT generate_series(1, 1000)").await.unwrap();

    let from_leader = cluster.source(&leader, &copier, 1);
    let checkpoint = copier.instance.checkpoint_for_copy(&from_leader, Timeline(2)).await.unwrap();
    source.until_replayed(Lsn(checkpoint.0 + 1)).await;
    source.instance.relay(Epoch(1), &incarnations(&[&copier])).await.unwrap();
    copier.instance.copy_compressed_from(&cluster.source(&source, &copier, 1), &|_| ()).await.unwrap();

    // The leader's slot keeps the WAL that is written before the copy follows it.
    app.batch_execute("INSERT INTO rows VALUES (0)").await.unwrap();
    copier.start().await;
    copier.instance.follow(&from_leader).await.unwrap();
    copier.until_replayed(lsn(&leader.admin().await, "pg_current_wal_flush_lsn()").await).await;
    assert_eq!(value(&copier.login_locally("app").await, "SELECT count(*) FROM rows").await, "1001");
}
