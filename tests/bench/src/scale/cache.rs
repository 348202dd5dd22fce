//! Measures the reads after a switchover, in proportion to the 10 s before, under pgstead and under Patroni.
//! Each round begins with empty caches on all servers, and only the leader gets queries.

use super::patroni::Patroni;
use super::slow_disk::SlowDisk;
use crate::figures::summary;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{ForeignPostgres, Testbed, postgres_bin, run, until};
use std::path::Path;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(300);
/// About 300 MB, which fit the buffers of 1 GB.
const SCALE: &str = "20";
const CLIENTS: u32 = 4;
/// The disk allows what the clients would get from it if each read took 1 ms.
const READS_PER_SECOND: u32 = CLIENTS * 1000;
const READ_ALL: &str =
    "SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT sum(abalance) FROM pgbench_accounts WHERE aid > 0";

/// The selects in the first and in the second 10 s after each switchover, to those before it.
#[derive(Default)]
struct Shares([Vec<f64>; 2]);

impl Shares {
    async fn measure(
        &mut self,
        name: &str,
        url: &str,
        switch: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        let before = select(url).await?;
        switch.await?;
        let after = [select(url).await?, select(url).await?];
        println!("  {name}: {before:.0} selects a second before, then {:.0} and {:.0}", after[0], after[1]);
        self.0.iter_mut().zip(after).for_each(|(shares, rate)| shares.push(rate / before));
        Ok(())
    }
}

pub async fn measure(rounds: usize) -> anyhow::Result<()> {
    let _disk = SlowDisk::limit(&std::env::temp_dir(), READS_PER_SECOND)?;
    let (ours, theirs) = (of_pgstead(rounds).await?, of_patroni(rounds).await?);
    println!("selects after a switchover, to the 10 s before");
    for (name, Shares([first, second])) in [("pgstead", ours), ("Patroni", theirs)] {
        println!("  {name}: {} in the first 10 s, {} in the next", summary(&first, 2), summary(&second, 2));
    }
    Ok(())
}

async fn of_pgstead(rounds: usize) -> anyhow::Result<Shares> {
    let bed = Testbed::start(3).await?;
    bed.pgstead(&["cluster", "create", "app", "--memory", "4GB", "--volume-size", "8GB"]).await?.output()?;
    let (connection, ca) = (bed.connection("app").await?, bed.folder().join("ca.pem"));
    std::fs::write(&ca, &connection.ca_pem)?;
    let url = connection.read_write.url.replace("sslrootcert=ca.pem", &format!("sslrootcert={}", ca.display()));
    fill(&url).await?;
    // Otherwise the members would replay all rows into their buffers at the first round's restart.
    bed.superuser("app", "app").await?.batch_execute("CHECKPOINT").await?;
    bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
    let mut shares = Shares::default();
    for _ in 0..rounds {
        // The restart empties the buffers, which replay has filled on the standbys.
        bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
        bed.wait_healthy("app", DEADLINE).await?;
        tend_caches(&bed).await?;
        drop_cache_of(bed.folder()).await?;
        read_all(&url).await?;
        tend_caches(&bed).await?;
        let switch = async { bed.pgstead(&["cluster", "switchover", "app"]).await?.output().map(drop) };
        shares.measure("pgstead", &url, switch).await?;
    }
    Ok(shares)
}

async fn of_patroni(rounds: usize) -> anyhow::Result<Shares> {
    let patroni = Patroni::start().await?;
    let hosts = Vec::from_iter(patroni.servers.iter().map(|server| format!("{}:{}", server.host(), server.port())));
    let (user, password) = (ForeignPostgres::SUPERUSER, ForeignPostgres::PASSWORD);
    let url = format!("postgresql://{user}:{password}@{}/postgres?target_session_attrs=read-write", hosts.join(","));
    fill(&url).await?;
    for server in &patroni.servers {
        server.sql("postgres", "ALTER SYSTEM SET shared_buffers = '1GB'").await?;
    }
    let mut shares = Shares::default();
    for _ in 0..rounds {
        patroni.until_caught_up().await?;
        patroni.control("restart old --force").await?;
        patroni.until_caught_up().await?;
        for server in &patroni.servers {
            drop_cache_of(&server.folder()).await?;
        }
        read_all(&url).await?;
        let switch = async {
            let standby = patroni.until_caught_up().await?;
            patroni.control(&format!("switchover --candidate {standby} --force")).await?;
            let takes_writes =
                async || postgres_program("psql", &["-X", "-c", "", &url]).await.map_err(|why| why.to_string());
            until(DEADLINE, takes_writes).await.map(drop).map_err(|(_, seen)| anyhow::anyhow!(seen))
        };
        shares.measure("Patroni", &url, switch).await?;
    }
    Ok(shares)
}

async fn postgres_program(name: &str, args: &[&str]) -> anyhow::Result<String> {
    run(&postgres_bin()?.join(name), args, &[]).await?.output().with_context(|| name.to_string())
}

/// pgbench freezes the rows. Otherwise a new leader would also set their hint bits again, and write each page to the WAL for that.
async fn fill(url: &str) -> anyhow::Result<()> {
    postgres_program("pgbench", &["-i", "-q", "-s", SCALE, url]).await.map(drop)
}

async fn read_all(url: &str) -> anyhow::Result<()> {
    postgres_program("psql", &["-X", "-c", READ_ALL, url]).await.map(drop)
}

/// The selects per second in 10 s.
async fn select(url: &str) -> anyhow::Result<f64> {
    let printed = postgres_program("pgbench", &["-n", "-S", "-c", &CLIENTS.to_string(), "-T", "10", url]).await?;
    let rate = printed.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
    rate.context("pgbench prints its rate")
}

/// Runs the round that each member would run within its interval.
async fn tend_caches(bed: &Testbed) -> anyhow::Result<()> {
    for node in bed.nodes() {
        bed.run_upkeep("app", node.number, "warm_cache").await?;
    }
    Ok(())
}

/// Drops the kernel's cache of the tables and indexes below `folder`.
async fn drop_cache_of(folder: &Path) -> anyhow::Result<()> {
    let script =
        r#"sync; find "$0" -path '*/base/*' -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none \;"#;
    let said = run("sh".as_ref(), &["-c", script, &folder.to_string_lossy()], &[]).await?;
    ensure!(said.code == Some(0), "{}", said.stderr);
    Ok(())
}
