//! Tests base backups, streaming replication, synchronous commits, cascading, and the certificates that admit a standby.

use crate::support::*;
use pgstead_replication::instance::{CutStep, InstanceError, UpstreamSource};
use pgstead_types::record::SyncSet;
use pgstead_types::report::{DataSeen, Unfinished, Upstream};
use pgstead_types::{Epoch, Timeline};
use std::time::Duration;

#[tokio::test]
async fn a_new_standby_streams_and_acknowledges_commits() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;

    let app = leader.app().await.unwrap();
    app.batch_execute("CREATE TABLE rows (id int); INSERT INTO rows VALUES (1)").await.unwrap();
    let seen = leader.primary().await;
    assert_eq!(seen.sync_set, Some(set_of(&[&standby], 1)));
    assert_eq!(seen.slots, incarnations(&[&standby]));
    assert_eq!(seen.admitted, incarnations(&[&standby]));
    let sender = seen.senders.iter().find(|sender| sender.incarnation == Some(standby.incarnation())).unwrap();
    assert!(sender.streaming && sender.flushed.is_some());

    let written = lsn(&leader.admin().await, "pg_current_wal_flush_lsn()").await;
    standby.until_replayed(written).await;
    assert_eq!(value(&standby.admin().await, "SELECT count(*) FROM pg_database WHERE datname = 'app'").await, "1");
    let seen = standby.try_standby().await.unwrap();
    assert_eq!(seen.upstream, Some(Upstream::of(leader.incarnation().member, Epoch(1))));
    assert!(standby.instance.receiver_pid().await.is_some());
    assert_eq!(seen.position.unwrap().timeline, Timeline(2));

    // While the only synchronous standby is stopped, a commit must wait.
    standby.stop().await;
    let waiting = tokio::spawn(async move { app.batch_execute("INSERT INTO rows VALUES (2)").await.map(|()| app) });
    let waits = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let admin = leader.admin().await;
    until("the commit waits", async || (!admin.query(waits, &[]).await.unwrap().is_empty()).then_some(())).await;
    assert!(!waiting.is_finished());
    standby.start().await;
    standby.instance.follow(&cluster.source(&leader, &standby, 1)).await.unwrap();
    waiting.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_certificate_of_another_epoch_or_an_unknown_member_is_refused() {
    let cluster = Cluster::new();
    let (standby, stranger) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&standby], 1).await;
    for source in [cluster.source(&leader, &standby, 0), cluster.source(&leader, &standby, 2)] {
        let error = format!("{:?}", standby.instance.copy_from(&source, &|_| ()).await.unwrap_err());
        assert!(error.contains("certificate authentication failed"), "{error}");
        assert_eq!(standby.instance.data_seen(None).await, DataSeen::Absent, "nothing was begun");
    }
    let source = cluster.source(&leader, &stranger, 1);
    assert!(stranger.instance.copy_from(&source, &|_| ()).await.is_err());

    cluster.join(&leader, &standby, 1).await;
    // Once the leader is in a newer epoch, it refuses certificates of the old epoch.
    standby.instance.cut_upstream().await.unwrap();
    let (epoch, set) = (Epoch(2), set_of(&[&standby], 1));
    leader.instance.update_sync_set(epoch, &set, &set.members).await.unwrap();
    standby.instance.follow(&cluster.source(&leader, &standby, 1)).await.unwrap();
    let refused = async || {
        leader.log().contains("certificate authentication failed for user \"pgstead_replication\"").then_some(())
    };
    until("the old certificate is refused", refused).await;
    assert!(leader.primary().await.senders.is_empty());
    standby.instance.follow(&cluster.source(&leader, &standby, 2)).await.unwrap();
    standby.until_streaming().await;
}

#[tokio::test]
async fn a_member_that_leaves_the_sync_set_is_disconnected_and_its_slot_is_dropped() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&one, &two], 1).await;
    cluster.join(&leader, &one, 1).await;
    cluster.join(&leader, &two, 1).await;
    let set = set_of(&[&one], 1);
    leader.instance.update_sync_set(Epoch(1), &set, &set.members).await.unwrap();
    let seen = leader.primary().await;
    assert_eq!((seen.sync_set, &seen.admitted), (Some(set.clone()), &set.members));
    assert!(seen.senders.iter().all(|sender| sender.incarnation != Some(two.incarnation())), "{:?}", seen.senders);
    let dropped = async || {
        leader.instance.update_sync_set(Epoch(1), &set, &set.members).await.unwrap();
        (leader.primary().await.slots == set.members).then_some(())
    };
    until("its slot is dropped", dropped).await;
    // Add the member to the sync set again, and require two acknowledgements instead of one.
    let both = set_of(&[&one, &two], 2);
    leader.instance.update_sync_set(Epoch(1), &both, &both.members).await.unwrap();
    two.until_streaming().await;
    leader.app().await.unwrap().batch_execute("CREATE TABLE rows (id int)").await.unwrap();
    assert_eq!(leader.primary().await.sync_set, Some(both));
}

#[tokio::test]
async fn commits_wait_as_soon_as_an_empty_sync_set_gains_a_standby() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let (both, empty_set) = (set_of(&[&standby], 1), SyncSet::default());
    leader.instance.open_clients().await.unwrap();
    leader.app().await.unwrap().batch_execute("CREATE TABLE rows (id int)").await.unwrap();
    for _ in 0..3 {
        standby.stop().await;
        leader.instance.update_sync_set(Epoch(1), &empty_set, &both.members).await.unwrap();
        // With an empty sync set, the leader commits without a standby.
        leader.app().await.unwrap().batch_execute("INSERT INTO rows VALUES (1)").await.unwrap();
        assert_eq!(leader.primary().await.sync_set, Some(empty_set.clone()));
        // The new sync set is in effect only after its checkpoints finish. Until then the probe reports no set, whatever the configuration
        // files say.
        let at_once = Duration::ZERO;
        let under_way = leader.instance.update_sync_set_within(Epoch(1), &both, &both.members, at_once).await;
        assert!(matches!(under_way, Err(InstanceError::Checkpointing)), "{under_way:?}");
        assert_eq!(leader.primary().await.sync_set, None);
        leader.instance.update_sync_set(Epoch(1), &both, &both.members).await.unwrap();
        let client = leader.app().await.unwrap();
        let waiting = tokio::spawn(async move { client.batch_execute("INSERT INTO rows VALUES (2)").await });
        let admin = leader.admin().await;
        let waits = async || {
            let seen = value(&admin, "SELECT count(*)::text FROM pg_stat_activity WHERE wait_event = 'SyncRep'").await;
            assert!(!waiting.is_finished(), "a commit is acknowledged without the standby");
            (seen == "1").then_some(())
        };
        until("the commit waits for the standby", waits).await;
        standby.start().await;
        standby.instance.follow(&cluster.source(&leader, &standby, 1)).await.unwrap();
        waiting.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn an_interrupted_base_backup_is_partial_and_its_programs_exit() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 0).await;
    let source = cluster.source(&leader, &standby, 1);
    let data_dir = standby.instance.config().data_dir.clone();
    let copying = tokio::spawn({
        let (instance, source) = (standby.instance.clone(), source.clone());
        async move { instance.copy_from(&source, &|_| ()).await }
    });
    until("the copy has begun", async || data_dir.join("base").exists().then_some(())).await;
    copying.abort();
    let _ = copying.await;
    assert_eq!(standby.instance.data_seen(None).await, DataSeen::Partial);
    assert!(matches!(standby.instance.copy_from(&source, &|_| ()).await, Err(InstanceError::PartialData { .. })));
    assert!(standby.instance.discard_partial().await.unwrap());
    assert!(pgstead_replication::proc::programs_on(&data_dir).unwrap().is_empty());
    assert_eq!(standby.instance.data_seen(None).await, DataSeen::Absent);
    let percents = std::sync::Mutex::new(Vec::new());
    let identity =
        standby.instance.copy_from(&source, &|percent| percents.lock().unwrap().push(percent)).await.unwrap();
    assert_eq!(identity.incarnation, standby.incarnation());
    assert_eq!(percents.lock().unwrap().last(), Some(&100));
    standby.start().await;
}

#[tokio::test]
async fn a_changed_upstream_ends_the_stream_of_the_old_one() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&one, &two], 1).await;
    cluster.join(&leader, &one, 1).await;
    cluster.join(&leader, &two, 1).await;
    leader.instance.fence().await.unwrap();
    for standby in [&one, &two] {
        standby.instance.cut_upstream().await.unwrap();
    }
    let (first, second) = (one.until_position().await, two.until_position().await);
    let (new, other) = if first >= second { (&one, &two) } else { (&two, &one) };
    new.lead(2, 5, &[other], 1).await;
    other.instance.follow(&cluster.source(new, other, 2)).await.unwrap();
    other.until_streaming().await;
    new.instance.open_clients().await.unwrap();
    new.app().await.unwrap().batch_execute("CREATE TABLE rows (id int)").await.unwrap();
    let moved = async || (other.instance.position().await.unwrap()?.timeline == Timeline(5)).then_some(());
    until("the standby is on the new timeline", moved).await;
    // The standby must be able to restart on timeline 5, although the cluster never used timelines 3 and 4.
    other.stop().await;
    other.start().await;
    assert_eq!(other.until_position().await.timeline, Timeline(5));
    // Promote the standby that followed the timeline switch, as the cluster's third promotion.
    let set = set_of(&[new], 0);
    other.prepared(Epoch(3), Timeline(9), &set, &set.members).await;
    let promoted = other.instance.promote(Epoch(3), Timeline(9)).await.unwrap();
    assert_eq!(promoted.parent, Timeline(5));
}

/// Simulates a leader that died right after its promotion: the standby received its timeline history file, but no WAL of that timeline.
#[tokio::test]
async fn a_standby_follows_again_after_it_forgets_the_timeline_of_a_lost_leader() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    assert_eq!(standby.try_standby().await.unwrap().expects, None);
    standby.instance.cut_upstream().await.unwrap();
    let position = standby.until_position().await;
    assert_eq!(position.timeline, Timeline(2));
    standby.stop().await;
    let pg_wal = standby.instance.config().data_dir.join("pg_wal");
    let own = std::fs::read_to_string(pg_wal.join("00000002.history")).unwrap();
    let lost_history = pg_wal.join("00000003.history");
    std::fs::write(&lost_history, format!("{own}\n2\t{}\tno recovery target specified\n", position.lsn)).unwrap();
    standby.start().await;
    let expects = async || standby.try_standby().await?.expects;
    assert_eq!(until("it expects what is gone", expects).await, Timeline(3));
    let source = cluster.source(&leader, &standby, 1);
    standby.instance.follow(&source).await.unwrap();
    let refused = async || standby.log().contains("primary is behind recovery timeline 3").then_some(());
    until("it does not follow a leader that does not know it", refused).await;

    standby.instance.cut_upstream().await.unwrap();
    standby.stop().await;
    standby.instance.forget_timelines_after(Timeline(2)).await.unwrap();
    assert!(!lost_history.exists());
    standby.start().await;
    assert_eq!(standby.until_position().await, position);
    assert_eq!(standby.try_standby().await.unwrap().expects, None);
    standby.instance.follow(&source).await.unwrap();
    standby.until_streaming().await;
}

/// Returns the address and the client certificate with which `member` streams the WAL of `leader` through `relay`.
fn through(cluster: &Cluster, leader: &Member, relay: &Member, member: &Member, epoch: u64) -> UpstreamSource {
    let of =
        Upstream { relay: Some(relay.incarnation().member), ..Upstream::of(leader.incarnation().member, Epoch(epoch)) };
    UpstreamSource { of, ..cluster.source(relay, member, epoch) }
}

#[tokio::test]
async fn a_standby_relays_wal_until_it_promises() {
    let cluster = Cluster::new();
    let (relay, cascaded) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&relay, &cascaded], 1).await;
    cluster.join(&leader, &relay, 1).await;
    cluster.join(&leader, &cascaded, 1).await;

    // Remove the cascaded standby from the leader, which drops its slot and retains no more WAL for it.
    let (one, both) = (set_of(&[&relay], 1), incarnations(&[&relay]));
    leader.instance.update_sync_set(Epoch(1), &one, &both).await.unwrap();
    assert_eq!(leader.primary().await.slots, incarnations(&[&relay]));
    cascaded.instance.cut_upstream().await.unwrap();
    relay.instance.relay(Epoch(1), &incarnations(&[&cascaded])).await.unwrap();
    let seen = relay.try_standby().await.unwrap();
    assert_eq!((&seen.relays_to, &seen.slots, seen.unfinished), (&seen.slots, &incarnations(&[&cascaded]), None));
    let source = through(&cluster, &leader, &relay, &cascaded, 1);
    cascaded.instance.follow(&source).await.unwrap();
    cascaded.until_streaming().await;
    assert_eq!(cascaded.try_standby().await.unwrap().upstream, Some(source.of));
    leader.app().await.unwrap().batch_execute("CREATE TABLE rows (id int)").await.unwrap();
    let written = lsn(&leader.admin().await, "pg_current_wal_flush_lsn()").await;
    cascaded.until_replayed(written).await;
    // The cascaded standby's slot is on the relay and retains WAL there.
    let slot = format!("SELECT active::text FROM pg_replication_slots WHERE slot_name = '{}'", cascaded.incarnation());
    assert_eq!(value(&relay.admin().await, &slot).await, "true");

    // A restarted daemon sees that the standby is a relay, and can admit the cascaded standby again without harm.
    let again = relay.reopened().await;
    assert_eq!(again.try_standby().await.unwrap().relays_to, incarnations(&[&cascaded]));
    again.instance.relay(Epoch(1), &incarnations(&[&cascaded])).await.unwrap();

    // A relay that is given no cascaded standbys terminates the WAL sender of its former one. It keeps that member's slot, as every standby
    // does, until the incarnation leaves the cluster.
    let none = incarnations(&[]);
    again.instance.relay(Epoch(1), &none).await.unwrap();
    let seen = again.try_standby().await.unwrap();
    assert_eq!((seen.relays_to.len(), seen.slots), (0, incarnations(&[&cascaded])));
    retry_if_slow(async || again.instance.keep_slots(&incarnations(&[&leader]), &none).await).await;
    assert_eq!(again.try_standby().await.unwrap().slots, incarnations(&[&leader]));
    again.instance.relay(Epoch(1), &incarnations(&[&cascaded])).await.unwrap();
    cascaded.until_streaming().await;

    // The relay's promise also disconnects its cascaded standby, whose certificate is refused from then on.
    again.instance.cut_upstream().await.unwrap();
    let seen = again.try_standby().await.unwrap();
    assert_eq!((seen.upstream, seen.relays_to.len()), (None, 0));
    assert_eq!(value(&again.admin().await, "SELECT count(*) FROM pg_stat_replication").await, "0");
    assert!(matches!(
        again.instance.relay(Epoch(1), &incarnations(&[&cascaded])).await,
        Err(InstanceError::NothingToRelay { .. })
    ));
}

#[tokio::test]
async fn a_promoted_relay_does_not_carry_its_cascaded_standby_to_the_new_timeline() {
    let cluster = Cluster::new();
    let (relay, cascaded) = (cluster.member(2).await, cluster.member(3).await);
    let leader = cluster.leader(1, &[&relay, &cascaded], 1).await;
    cluster.join(&leader, &relay, 1).await;
    cluster.join(&leader, &cascaded, 1).await;
    cascaded.instance.cut_upstream().await.unwrap();
    relay.instance.relay(Epoch(1), &incarnations(&[&cascaded])).await.unwrap();
    cascaded.instance.follow(&through(&cluster, &leader, &relay, &cascaded, 1)).await.unwrap();
    cascaded.until_streaming().await;

    // The cascaded standby does not know the new epoch. Plain Postgres would stream the new timeline to it automatically.
    leader.stop().await;
    relay.instance.cut_upstream().await.unwrap();
    relay.until_position().await;
    relay.lead(2, 3, &[&cascaded], 1).await;
    assert!(relay.primary().await.senders.is_empty());
    assert_eq!(cascaded.try_standby().await.unwrap().position.unwrap().timeline, Timeline(2));
    // The cascaded standby moves to the new timeline only when it is told to follow in the new epoch.
    cascaded.instance.cut_upstream().await.unwrap();
    cascaded.instance.allow_sparse_segments();
    cascaded.instance.follow(&cluster.source(&relay, &cascaded, 2)).await.unwrap();
    cascaded.until_streaming().await;
    let streams = async || (cascaded.try_standby().await?.position?.timeline == Timeline(3)).then_some(());
    until("it is on the new timeline", streams).await;

    // It did not zero the first segment of that timeline, and zeroes later ones again.
    assert_eq!(value(&cascaded.admin().await, "SHOW wal_init_zero").await, "off");
    cascaded.instance.end_sparse_segments().await.unwrap();
    assert_eq!(value(&cascaded.admin().await, "SHOW wal_init_zero").await, "on");
}

#[tokio::test]
async fn an_interrupted_cut_is_reported_and_repeated() {
    let cluster = Cluster::new();
    let mut standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let source = cluster.source(&leader, &standby, 1);
    let told = standby.try_standby().await.unwrap();
    assert_eq!((told.upstream, told.unfinished), (Some(source.of), None));
    for last in [CutStep::ConfigurationLoaded, CutStep::ReceiverEnded] {
        // Simulate a daemon that dies partway through disconnecting the standby from its upstream.
        let instance = standby.instance.clone();
        let hook = move |step: CutStep| -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
            let dies = step == last;
            Box::pin(async move {
                if dies {
                    std::future::pending::<()>().await;
                }
            })
        };
        let time = Duration::from_secs(2);
        assert!(tokio::time::timeout(time, instance.cut_upstream_watched(&hook)).await.is_err());
        standby = standby.reopened().await;
        let seen = standby.try_standby().await.unwrap();
        assert_eq!((seen.upstream, seen.unfinished), (Some(source.of), Some(Unfinished::Cut)), "{last:?}");
        // The standby reports that its disconnection from the upstream was interrupted. It must still report that after admitting clients.
        standby.instance.open_clients().await.unwrap();
        assert_eq!(standby.try_standby().await.unwrap().unfinished, Some(Unfinished::Cut), "{last:?}");
        standby.instance.cut_upstream().await.unwrap();
        let seen = standby.try_standby().await.unwrap();
        assert_eq!((seen.upstream, seen.unfinished), (None, None), "{last:?}");
        standby.instance.follow(&source).await.unwrap();
        standby.until_streaming().await;
        assert_eq!(standby.try_standby().await.unwrap().unfinished, None, "{last:?}");
    }
}

#[tokio::test]
async fn a_standby_with_too_low_max_connections_is_promoted_after_a_restart() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    assert!(!standby.instance.is_below_primary_settings().await.unwrap());
    leader.stop().await;
    leader.settings(&[("max_connections", "150")]);
    leader.start().await;
    leader.lead(2, 3, &[&standby], 1).await;
    // The leader was started with a higher `max_connections` than its control file had. pgstead must compare the spec with the running
    // value to notice that the setting was lowered.
    assert!(leader.instance.settings_above_spec().await.unwrap().is_empty());
    leader.settings(&[("max_connections", "100")]);
    assert_eq!(leader.instance.settings_above_spec().await.unwrap(), ["max_connections".to_string()].into());
    leader.settings(&[("max_connections", "150")]);
    standby.instance.follow(&cluster.source(&leader, &standby, 2)).await.unwrap();
    let stands = async || standby.instance.is_below_primary_settings().await.unwrap().then_some(());
    until("it has stopped replaying", stands).await;

    standby.instance.cut_upstream().await.unwrap();
    let (epoch, timeline) = (Epoch(3), Timeline(4));
    standby.prepared(epoch, timeline, &SyncSet::default(), &Default::default()).await;
    // Postgres shuts down instead of promoting, because replay is paused for the too low `max_connections`.
    standby.instance.promote(epoch, timeline).await.unwrap_err();
    standby.stop().await;
    standby.start().await;
    assert!(!standby.instance.is_below_primary_settings().await.unwrap());
    standby.lead(3, 4, &[], 0).await;
}
