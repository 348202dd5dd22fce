//! Tests copying WAL segments from one standby to a stopped standby, which then replays to the end of that WAL.

use crate::support::*;
use pgstead_replication::instance::InstanceError;
use pgstead_types::{Lsn, Position, Timeline};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

/// Returns a fenced leader, a standby with all its WAL, and a standby that was disconnected before the last WAL segment switch.
async fn one_ahead_of_the_other(cluster: &Cluster) -> (Member, Member, Member) {
    let (ahead, behind) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&ahead, &behind], 1).await;
    cluster.join(&leader, &ahead, 1).await;
    cluster.join(&leader, &behind, 1).await;
    let app = leader.app().await.unwrap();
    app.batch_execute("CREATE TABLE rows AS SELECT generate_series(1, 100) AS id").await.unwrap();
    behind.instance.cut_upstream().await.unwrap();
    let more =
        "INSERT INTO rows SELECT generate_series(101, 200); SELECT pg_switch_wal(); INSERT INTO rows VALUES (201)";
    let admin = leader.admin().await;
    for text in more.split("; ") {
        let on = if text.contains("switch") { &admin } else { &app };
        on.batch_execute(text).await.unwrap();
    }
    ahead.until_replayed(lsn(&admin, "SELECT pg_current_wal_flush_lsn()").await).await;
    ahead.instance.cut_upstream().await.unwrap();
    leader.instance.fence().await.unwrap();
    (leader, ahead, behind)
}

async fn take_all(from: &Member, to: &Member, own: Position, upto: Position) -> Result<usize, InstanceError> {
    let segments = to.instance.segments_between(own.lsn, upto).await?;
    to.instance.has_room_for(&segments).await?;
    for segment in &segments {
        let bytes = from.instance.read_segment(&segment.name).await?;
        to.instance.install_segment(segment, bytes, own.lsn).await?;
    }
    Ok(segments.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_copies_wal_from_another_standby_and_is_promoted_with_it() {
    let cluster = Cluster::new();
    let (_leader, ahead, behind) = one_ahead_of_the_other(&cluster).await;
    let (upto, own) = (ahead.until_position().await, behind.until_position().await);
    assert!(own.lsn < upto.lsn && own.timeline == upto.timeline, "{own} {upto}");

    let refused = take_all(&ahead, &behind, own, upto).await.unwrap_err();
    assert!(matches!(refused, InstanceError::StillRunning), "{refused}");
    behind.stop().await;
    assert_eq!(take_all(&ahead, &behind, own, upto).await.unwrap(), 2, "the rest of one, and the next");
    // Copying the same WAL segments again must succeed, because a daemon that died during the first attempt repeats it.
    assert_eq!(take_all(&ahead, &behind, own, upto).await.unwrap(), 2);
    behind.start().await;
    assert_eq!(behind.until_position().await, upto);

    behind.lead(2, upto.timeline.0 + 1, &[], 0).await;
    behind.instance.open_clients().await.unwrap();
    let app = behind.app().await.unwrap();
    assert_eq!(value(&app, "SELECT count(*)::text FROM rows").await, "201");
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_that_a_segments_end_cuts_inside_a_record_is_fetched_and_left_for_a_new_timeline() {
    let cluster = Cluster::new();
    let (holder, fetcher) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&holder, &fetcher], 1).await;
    cluster.join(&leader, &holder, 1).await;
    cluster.join(&leader, &fetcher, 1).await;
    fetcher.instance.cut_upstream().await.unwrap();
    leader.app().await.unwrap().batch_execute("CREATE TABLE rows AS SELECT generate_series(1, 100)").await.unwrap();

    // The holder's WAL receiver can create no segment, as on a full disk. The leader flushes the record without a commit.
    let allow = |mode| std::fs::set_permissions(holder.instance.config().data_dir.join("pg_wal"), mode).unwrap();
    allow(Permissions::from_mode(0o500));
    let large = "SELECT pg_logical_emit_message(false, 'large', repeat('x', 50000000)); SELECT pg_switch_wal()";
    leader.admin().await.batch_execute(large).await.unwrap();
    let refused = async || holder.log().contains("could not create file").then_some(());
    until("the WAL receiver has reached a segment's end", refused).await;
    leader.instance.fence().await.unwrap();
    holder.instance.cut_upstream().await.unwrap();
    allow(Permissions::from_mode(0o700));

    let (upto, own) = (holder.until_position().await, fetcher.until_position().await);
    assert_eq!(upto.lsn.0 % (16 << 20), 0);
    fetcher.stop().await;
    take_all(&holder, &fetcher, own, upto).await.unwrap();
    fetcher.start().await;
    let replayed = fetcher.until_position().await.lsn;
    assert!(replayed < upto.lsn && fetcher.instance.ends_inside_record(replayed, upto).await.unwrap());
    assert!(!fetcher.instance.ends_inside_record(own.lsn, upto).await.unwrap(), "complete records follow there");

    fetcher.lead(2, upto.timeline.0 + 1, &[&holder], 1).await;
    holder.instance.follow(&cluster.source(&fetcher, &holder, 2)).await.unwrap();
    holder.until_replayed(lsn(&fetcher.admin().await, "pg_current_wal_flush_lsn()").await).await;
    assert_eq!(value(&holder.login_locally("app").await, "SELECT count(*) FROM rows").await, "100");
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_that_differs_from_the_local_wal_is_refused() {
    let cluster = Cluster::new();
    let (_leader, ahead, behind) = one_ahead_of_the_other(&cluster).await;
    let (upto, own) = (ahead.until_position().await, behind.until_position().await);
    behind.stop().await;
    let segments = behind.instance.segments_between(own.lsn, upto).await.unwrap();
    let good = ahead.instance.read_segment(&segments[0].name).await.unwrap();
    let mut other = good.clone();
    let at = (own.lsn.0 % good.len() as u64) as usize - 1;
    other[at] ^= 1;
    let short = good[..good.len() / 2].to_vec();
    let next = ahead.instance.read_segment(&segments[1].name).await.unwrap();
    for bytes in [other, short, next] {
        let refused = behind.instance.install_segment(&segments[0], bytes, own.lsn).await.unwrap_err();
        assert!(matches!(refused, InstanceError::SegmentRefused { .. }), "{refused}");
    }
    for name in ["../../pgdata.identity", "00000002.history", "000000010000000000000001.partial"] {
        assert!(ahead.instance.read_segment(name).await.is_err(), "{name}");
    }
    let gone = Position { timeline: Timeline(9), lsn: Lsn(own.lsn.0 + 1) };
    assert!(take_all(&ahead, &behind, own, gone).await.is_err());
    behind.start().await;
    assert_eq!(behind.until_position().await, own, "nothing has changed");
}
