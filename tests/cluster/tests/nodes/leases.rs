//! Tests leases. A guard stops its Postgres when the lease expires, and an asynchronous cluster waits for that before it fails over.
//! Without a controller, a leader keeps running for as long as its standby refuses to promise in an election.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::client::EventQuery;
use pgstead_api::view::EventDataView;
use pgstead_cluster_tests::{Setup, wait_until_gone};
use pgstead_types::Tick;
use pgstead_types::spec::{ClusterSpec, Durability};
use rustix::process::Signal;
use std::time::Duration;
use tokio_postgres::Client;

fn with_lease(nodes: usize, lease: Duration) -> Setup {
    Setup { nodes, config: format!("[timing]\nlease_ms = {}", lease.as_millis()), ..Setup::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_asynchronous_leader_with_a_frozen_daemon_is_replaced_after_its_lease() -> anyhow::Result<()> {
    // The lease must be long enough that a daemon on a busy machine does not let it expire before the test freezes that daemon.
    let bed = Bed::start_with(with_lease(3, Duration::from_secs(15))).await?;
    let durability = Durability::Asynchronous;
    bed.create_cluster(&ClusterSpec { durability, ..ClusterSpec::named("app") }).await?;
    let target = bed.read_write("app").await?;
    session(&target)
        .await?
        .batch_execute("create table leased (n int primary key); insert into leased values (1)")
        .await?;

    let leader = bed.leader_node("app").await?;
    let epoch = bed.client()?.cluster("app").await?.epoch;
    let postmaster = bed.postmaster("app", leader).await?;
    let daemon = bed.processes(leader).into_iter().find(|process| process.role() == "daemon");
    let daemon = daemon.with_context(|| format!("no daemon on node {leader}: {:?}", bed.processes(leader)))?;
    ensure!(daemon.signal(Signal::STOP), "{daemon} had ended before");
    // The leader's guard process must stop Postgres when the lease expires. Nothing else can: the leader's daemon is frozen, and no node
    // controls another node's Postgres.
    let left = wait_until_gone(std::slice::from_ref(&postmaster), LATER);
    ensure!(left.is_empty(), "the guard let {left:?} run past its lease");
    let next = bed.leader_leaves("app", leader).await?;
    ensure!(next != leader);
    let insert = "insert into leased values (2) on conflict do nothing";
    target.in_a_session(async |client| client.batch_execute(insert).await).await?;

    ensure!(daemon.signal(Signal::CONT), "{daemon} had ended before");
    let view = bed.wait_healthy("app", LATER).await?;
    ensure!(view.epoch > epoch, "another leads in the same epoch");
    let next = view.history.iter().find(|entry| entry.epoch > epoch).context("there is a history")?;
    // The failover did not learn where the old leader's WAL ends, so the cluster's history of leaders must say that commits may be lost.
    ensure!(next.possible_loss.is_some(), "the change of leader says that nothing can be lost: {next:?}");
    bed.finding("app", "may_have_lost").await?;
    let count = async |client: &Client| client.query_one("select count(*) from leased", &[]).await;
    let rows: i64 = target.in_a_session(count).await?.get(0);
    ensure!(rows == 2, "a row that every standby had long received is gone: {rows}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_outlasts_its_lease_only_while_its_standby_refuses_promises() -> anyhow::Result<()> {
    // A leader that reaches no controller may outlast its lease if its standby agrees to join no election. The leader asks for that only in
    // the last third of the lease, which must be long enough for several attempts on a busy machine.
    let lease = Duration::from_secs(27);
    let mut bed = Bed::start_with(with_lease(5, lease)).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let writers = bed.writers().await?;
    let leader = bed.leader_node("app").await?;
    let standby = *bed.standbys("app").await?.first().context("a standby")?;
    let postmaster = bed.postmaster("app", leader).await?;
    let epoch = bed.client()?.cluster("app").await?.epoch;

    // Kill three of the five Raft voters, so that no controller can renew the lease.
    let voters: Vec<usize> = bed.others(leader).into_iter().filter(|number| *number != standby).collect();
    for number in &voters {
        bed.kill_daemon(*number)?;
    }
    let lost = Tick::now();
    // Keep writing until every lease that the controller granted has expired.
    while Tick::now().since(lost) < lease + lease / 3 {
        writers.all_write_again(Tick::now(), SOON).await?;
    }
    ensure!(postmaster.is_alive(), "the leader was stopped though its standby had given its word");

    // Kill the standby's daemon, so that the standby stops renewing its agreement to join no election. The leader's lease has already
    // expired, so its guard must then stop its Postgres.
    bed.kill_daemon(standby)?;
    let left = wait_until_gone(std::slice::from_ref(&postmaster), LATER);
    ensure!(left.is_empty(), "the guard let {left:?} run past its lease");

    bed.start_daemon(standby)?;
    for number in voters {
        bed.start_daemon(number)?;
    }
    let view = bed.nothing_is_lost(writers).await?;
    ensure!(view.epoch > epoch, "a leader was stopped and nobody was elected");
    // The epoch could begin only after the quorum had returned. Its event still tells when and why the leader stopped.
    let query = EventQuery { kinds: Some("epoch_began"), ..EventQuery::default() };
    let events = bed.client()?.all_events(query).await?.events;
    let began = events.iter().filter_map(|event| event.data.as_ref()).find(|data| data.epoch == Some(epoch.next().0));
    // On a slow machine, the controller may open the epoch before the leader's node has reported to it.
    let is_told =
        |data: &EventDataView| data.reason.as_deref() != Some("postgres_ended") || data.lease_expired_at.is_some();
    ensure!(began.is_some_and(is_told), "{events:?}");
    Ok(())
}
