//! Tests that the guard enforces the lease without the daemon: when the lease expires, it kills every process of its Postgres.

use crate::support::*;
use pgstead_replication::guard::{GuardEvent, GuardPaths};
use pgstead_replication::instance::LeaseEnforcement;
use pgstead_types::Tick;
use pgstead_types::report::PostgresSeen;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(3600);

/// Gives the guard a short strict lease and returns its end. It retries, because the guard refuses a lease that has already expired on
/// arrival.
async fn short_lease(member: &Member, length: Duration) -> Tick {
    let counts = async || {
        let end = Tick::now() + length;
        (member.instance.set_lease(end, true).await.unwrap() == LeaseEnforcement::Enforced).then_some(end)
    };
    until("the guard counts a short lease", counts).await
}

#[tokio::test]
async fn the_guard_stops_postgres_when_the_lease_expires_without_a_daemon() {
    let_a_lease_expire_without_a_daemon(Cluster::new()).await;
}

#[tokio::test]
async fn an_expired_lease_is_still_known_after_a_container_got_a_new_guard() {
    let Some(cluster) = Cluster::isolated() else { return };
    let_a_lease_expire_without_a_daemon(cluster).await;
}

async fn let_a_lease_expire_without_a_daemon(cluster: Cluster) {
    let member = cluster.leader(1, &[], 0).await;
    let postmaster = member.postmaster().await;
    let config = (*member.instance.config()).clone();
    let end = short_lease(&member, Duration::from_millis(700)).await;
    // Disconnect from the guard, as happens when the daemon is dead or frozen.
    drop(member);
    until("the guard ends Postgres", async || (!postmaster.is_alive()).then_some(())).await;
    assert!(Tick::now() >= end, "not before its end");
    let again = pgstead_replication::Instance::open(config).await.unwrap();
    until("nothing of it is left", async || matches!(again.probe().await, PostgresSeen::Down { .. }).then_some(()))
        .await;
    assert_eq!(again.lease_end(), None);
    again.start_standby(HOLDING).await.unwrap();
    // The guard still knows why the primary stopped, although no daemon saw it.
    again.guard_status().await.unwrap();
    assert!(again.last_stop(&PostgresSeen::Starting).unwrap().by_lease);
    assert_eq!(again.last_stop(&PostgresSeen::Unresponsive { why: String::new() }), None);
}

#[tokio::test]
async fn a_renewed_lease_keeps_postgres_running_and_a_restarted_daemon_reads_it() {
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let postmaster = member.postmaster().await;
    // The first lease is short enough to wait for, and long enough to be renewed in time on a busy machine.
    let short = Tick::now() + Duration::from_secs(6);
    assert_eq!(member.instance.set_lease(short, false).await.unwrap(), LeaseEnforcement::Enforced);
    let long = Tick::now() + LONG;
    assert_eq!(member.instance.set_lease(long, false).await.unwrap(), LeaseEnforcement::Enforced);
    until("the first end is over", async || (Tick::now() > short).then_some(())).await;
    // The original lease would have expired by now. The guard has checked its timer when it answers, and must have left Postgres running.
    assert!(member.instance.guard_status().await.unwrap().unwrap().postmaster.is_some());
    assert!(postmaster.is_alive());
    // A restarted daemon reads the end of the lease from the guard.
    let again = member.reopened().await;
    assert_eq!(again.instance.lease_end(), Some(long));
    again.instance.forget_lease().await.unwrap();
    assert_eq!(again.instance.guard_status().await.unwrap().unwrap().lease_end_boottime_ns, None);
}

#[tokio::test]
async fn an_expired_lease_is_reported_and_no_lease_is_accepted_too_late() {
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let past = member.instance.set_lease(Tick::from_millis(1), true).await.unwrap();
    assert!(matches!(past, LeaseEnforcement::NotEnforced { .. }), "{past:?}");
    assert!(member.instance.guard_status().await.unwrap().unwrap().postmaster.is_some());
    let mut events = member.instance.guard_events();
    short_lease(&member, Duration::from_millis(50)).await;
    let over = async || match tokio::time::timeout(PATIENCE, events.recv()).await.unwrap().unwrap() {
        GuardEvent::LeaseOver { why } => Some(why),
        _ => None,
    };
    let why = until("the guard says why", over).await;
    assert!(why.contains("lease"), "{why}");
    until("it is down", async || matches!(member.instance.probe().await, PostgresSeen::Down { .. }).then_some(()))
        .await;
    let dead = member.instance.set_lease(Tick::now() + LONG, true).await.unwrap();
    assert!(matches!(dead, LeaseEnforcement::NotEnforced { .. }), "{dead:?}");
}

#[tokio::test]
async fn an_older_client_is_still_answered_in_its_own_version() {
    use std::io::{BufRead, BufReader, Write};
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    member.instance.set_lease(Tick::now() + LONG, false).await.unwrap();
    let socket = GuardPaths::under(&member.instance.config().run_dir).socket;
    let answers = tokio::task::spawn_blocking(move || {
        let mut stream = std::os::unix::net::UnixStream::connect(socket).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
            .write_all(b"{\"v\":1,\"id\":1,\"request\":\"hello\"}\n{\"v\":1,\"id\":2,\"request\":\"status\"}\n")
            .unwrap();
        BufReader::new(stream).lines().take(2).map(Result::unwrap).collect::<Vec<_>>()
    });
    let answers = answers.await.unwrap();
    assert!(answers[0].contains("\"hello\"") && answers[1].contains("\"status\""), "{answers:?}");
}
