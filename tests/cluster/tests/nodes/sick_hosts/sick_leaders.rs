//! Tests of leaders that crash inside a record, hang, or cannot be logged in to.

use super::{commit, count_rows, text, wait_until_true};
use crate::support::{Bed, LATER, LONG_LEASE, SOON};
use anyhow::ensure;
use pgstead_api::view::Health;
use rustix::process::Signal;
use tokio_postgres::Client;

/// Returns the session that holds a lock on `pg_authid`, when the standbys have got that lock too.
async fn lock_logins(bed: &Bed) -> anyhow::Result<Client> {
    let root = bed.superuser("app", "app").await?;
    // A commit that waits for a standby sends all earlier WAL.
    let other = bed.superuser("app", "app").await?;
    other.batch_execute("CREATE TABLE sent (n int); INSERT INTO sent VALUES (1)").await?;
    root.batch_execute("BEGIN; LOCK pg_authid").await?;
    other.batch_execute("INSERT INTO sent VALUES (2)").await?;
    let said = bed.finding("app", "logins_wait").await?;
    ensure!(said.contains("pg_authid"), "{said}");
    bed.health("app", Health::WritesWait).await?;
    Ok(root)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_that_crashes_inside_a_record_leads_again() -> anyhow::Result<()> {
    let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
    commit(&bed, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await?;
    let (leader, epoch) = (bed.leader_node("app").await?, bed.client()?.cluster("app").await?.epoch);
    bed.pgstead(&["cluster", "pause", "app", "--for", "2h"]).await?.output()?;
    let (root, writer) = (bed.superuser("app", "app").await?, bed.superuser("app", "app").await?);
    let begin: pgstead_types::Lsn = text(&root, "pg_current_wal_flush_lsn()").await?.parse()?;
    // The background writer would log the running transactions, which flushes the rest of the record.
    let background = bed.processes(leader).into_iter().filter(|process| process.role() == "background writer");
    background.for_each(|process| assert!(process.signal(Signal::STOP)));
    // The WAL writer flushes only the whole pages of this record.
    writer.batch_execute("BEGIN; SELECT pg_logical_emit_message(true, 'long', repeat('x', 100000))").await?;
    let is_cut =
        format!("SELECT bool_and(flush_lsn > '{begin}' AND (flush_lsn - '0/0') % 8192 = 0) FROM pg_stat_replication");
    wait_until_true(&bed, &root, &is_cut).await?;
    bed.kill_postmaster("app", leader).await?;

    ensure!(bed.leader_after("app", epoch).await? == leader);
    commit(&bed, "INSERT INTO t VALUES (101)").await?;
    let view = bed.wait_healthy("app", LATER).await?;
    ensure!(
        view.findings.iter().all(|it| it.code != "wal_damaged" && it.code != "commits_lost"),
        "{:?}",
        view.findings
    );
    ensure!(count_rows(&bed).await? == "101");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_leader_without_a_standby_is_restarted() -> anyhow::Result<()> {
    let bed = Bed::with_cluster_and(1, LONG_LEASE).await?;
    commit(&bed, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await?;
    let epoch = bed.client()?.cluster("app").await?.epoch;
    ensure!(bed.postmaster("app", 1).await?.signal(Signal::STOP));
    bed.leader_after("app", epoch).await?;
    ensure!(count_rows(&bed).await? == "100");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_dies_with_a_lock_on_a_catalog_is_replaced() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
    commit(&bed, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").await?;
    let leader = bed.leader_node("app").await?;
    let _holder = lock_logins(&bed).await?;
    bed.kill_node(leader)?;
    bed.leader_leaves("app", leader).await?;
    commit(&bed, "INSERT INTO t VALUES (101)").await?;
    bed.start_daemon(leader)?;
    bed.wait_healthy("app", LATER).await?;
    ensure!(count_rows(&bed).await? == "101");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_leaves_a_leader_that_takes_no_login_or_does_not_answer() -> anyhow::Result<()> {
    let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
    let writers = bed.writers().await?;
    let first = bed.leader_node("app").await?;
    let _holder = lock_logins(&bed).await?;
    bed.pgstead(&["cluster", "switchover", "app"]).await?.output()?;
    let second = bed.leader_leaves("app", first).await?;
    bed.wait_healthy("app", LATER).await?;
    bed.all_write_again(&writers, SOON).await?;

    // The pause keeps a failover from coming first.
    bed.pgstead(&["cluster", "pause", "app", "--for", "2h"]).await?.output()?;
    ensure!(bed.postmaster("app", second).await?.signal(Signal::STOP));
    bed.finding("app", "leader_unresponsive").await?;
    bed.pgstead(&["cluster", "switchover", "app"]).await?.output()?;
    bed.leader_leaves("app", second).await?;
    bed.pgstead(&["cluster", "resume", "app"]).await?.output()?;
    bed.nothing_is_lost(writers).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_whose_owner_gets_no_connection_is_not_healthy_and_keeps_its_leader() -> anyhow::Result<()> {
    let bed = Bed::with_cluster_and(3, LONG_LEASE).await?;
    let (root, epoch) = (bed.superuser("app", "app").await?, bed.client()?.cluster("app").await?.epoch);
    root.batch_execute("ALTER DATABASE app CONNECTION LIMIT 0").await?;
    let said = bed.finding("app", "login_fails").await?;
    ensure!(said.contains("too many connections for database"), "{said}");
    bed.health("app", Health::WritesWait).await?;
    root.batch_execute("ALTER DATABASE app CONNECTION LIMIT -1").await?;
    ensure!(bed.wait_healthy("app", LATER).await?.epoch == epoch);
    Ok(())
}
