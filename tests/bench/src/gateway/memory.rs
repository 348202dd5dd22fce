//! Measures how much the resident memory of a proxy grows with each idle client. The kernel's memory for sockets is not counted.

use super::deployment::{CLIENTS_MAX, Deployment, Way};
use super::proxies::{self, Bouncer};
use crate::outage::{CLUSTER, PATIENCE};
use anyhow::Context;
use futures::{StreamExt, TryStreamExt};
use pgstead_cluster_tests::Target;
use std::time::Duration;
use tokio_postgres::Client;

const POOLED_CLIENTS: usize = 10_000;
/// Each of these has a Postgres process, which limits their number.
const SESSIONS: usize = 500;
/// The first clients fill pools and caches, which later clients share.
const FIRST_CLIENTS: usize = 20;
const CONNECTING_MAX: usize = 4;
/// The gateway probes 50 idle sessions a second, and keeps their state. That state is part of the cost.
const SETTLING: Duration = Duration::from_secs(12);

pub async fn measure(ours: &Deployment, beside: Option<&Deployment>) -> anyhow::Result<()> {
    let limit = format!("clients_max={CLIENTS_MAX}");
    ours.bed.pgstead(&["cluster", "update", CLUSTER, "--gateway", &limit]).await?.output()?;
    ours.bed.wait_healthy(CLUSTER, PATIENCE).await?;
    println!("\n| memory of an idle client | clients | KiB each |\n|---|--:|--:|");
    // The sessions stay open, or the pooled clients would reuse their memory.
    let sessions = add_clients(&ours.gateway("gateway")?, SESSIONS).await?;
    drop((add_clients(&ours.pooled("gateway, pooled")?, POOLED_CLIENTS).await?, sessions));
    let bouncer = proxies::pgbouncer(ours, "PgBouncer, pooled", Bouncer::TransactionOverSocket).await?;
    add_clients(&bouncer.way, POOLED_CLIENTS).await?;
    if let Some(beside) = beside {
        add_clients(&beside.gateway("gateway of BESIDE")?, SESSIONS).await?;
    }
    Ok(())
}

/// Opens the clients, prints the table's row, and returns them.
async fn add_clients(way: &Way, count: usize) -> anyhow::Result<Vec<Client>> {
    let (pid, target) = (way.pid.context("this way has no proxy")?, way.target()?);
    let mut clients = open(&target, FIRST_CLIENTS).await?;
    let before_kib = resident_kib(pid)?;
    clients.extend(open(&target, count).await?);
    tokio::time::sleep(SETTLING).await;
    let each_kib = resident_kib(pid)?.saturating_sub(before_kib) as f64 / count as f64;
    println!("| {} | {count} | {each_kib:.1} |", way.name);
    Ok(clients)
}

/// Opens clients that have each run one statement.
pub async fn open(target: &Target, count: usize) -> anyhow::Result<Vec<Client>> {
    let one = |number| async move {
        let client = target.beginning_with(number).connect().await?;
        client.simple_query("select 1").await?;
        anyhow::Ok(client)
    };
    futures::stream::iter(0..count).map(one).buffer_unordered(CONNECTING_MAX).try_collect().await
}

fn resident_kib(pid: i32) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB")?.parse().ok());
    kib.with_context(|| format!("/proc/{pid}/status has no RssAnon"))
}
