//! Measures the reads in the 10 s after a switchover, in proportion to the 10 s before: with the standbys' caches as pgstead keeps them,
//! and with those caches dropped, as a manager without that upkeep would have them.

use crate::figures::summary;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Testbed, postgres_bin, run};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(300);
/// About 750 MB, which fit the buffers.
const SCALE: &str = "50";
const READ_ALL: &str =
    "SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT sum(abalance) FROM pgbench_accounts WHERE aid > 0";

pub async fn measure(rounds: usize) -> anyhow::Result<()> {
    let bed = Testbed::start(3).await?;
    bed.pgstead(&["cluster", "create", "app", "--memory", "4GB", "--volume-size", "8GB"]).await?.output()?;
    let (connection, ca) = (bed.connection("app").await?, bed.folder().join("ca.pem"));
    std::fs::write(&ca, &connection.ca_pem)?;
    let url = connection.read_write.url.replace("sslrootcert=ca.pem", &format!("sslrootcert={}", ca.display()));
    let pgbench = postgres_bin()?.join("pgbench");
    run(&pgbench, &["-i", "-q", "-I", "dtGvp", "-s", SCALE, &url], &[]).await?.output().context("pgbench -i")?;
    let rate = async || {
        let printed = run(&pgbench, &["-n", "-S", "-c", "4", "-T", "10", &url], &[]).await?.output()?;
        let rate = printed.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse::<f64>().ok());
        rate.context("pgbench prints its rate")
    };
    let (mut warm, mut cold) = (Vec::new(), Vec::new());
    for is_warm in (0..rounds).flat_map(|_| [true, false]) {
        // The restart empties the buffers, which replay has filled on the standbys.
        bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
        bed.wait_healthy("app", DEADLINE).await?;
        tend_caches(&bed).await?;
        drop_cache_of(&bed).await?;
        bed.read_write("app").await?.connect().await?.batch_execute(READ_ALL).await?;
        rate().await?;
        tend_caches(&bed).await?;
        let before = rate().await?;
        if !is_warm {
            drop_cache_of(&bed).await?;
        }
        bed.pgstead(&["cluster", "switchover", "app"]).await?.output()?;
        let after = rate().await?;
        println!("  {}: {before:.0} reads a second before, {after:.0} after", if is_warm { "warm" } else { "cold" });
        if is_warm { &mut warm } else { &mut cold }.push(after / before);
    }
    println!(
        "reads after a switchover, to those before: {}; with cold caches {}",
        summary(&warm, 2),
        summary(&cold, 2)
    );
    Ok(())
}

/// Runs the round that each member would run within its interval.
async fn tend_caches(bed: &Testbed) -> anyhow::Result<()> {
    for node in bed.nodes() {
        bed.run_upkeep("app", node.number, "warm_cache").await?;
    }
    Ok(())
}

/// Drops the kernel's cache of the members' tables and indexes. The files must be on a disk.
async fn drop_cache_of(bed: &Testbed) -> anyhow::Result<()> {
    let script =
        r#"sync; find "$0" -path '*/base/*' -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none \;"#;
    let said = run("sh".as_ref(), &["-c", script, &bed.folder().to_string_lossy()], &[]).await?;
    ensure!(said.code == Some(0), "{}", said.stderr);
    Ok(())
}
