//! Measures what breaks, loss and thin lines cost. `MEGABYTES` is the size of the database.

use super::deployment::Deployment;
use super::table::Row;
use crate::outage::{CLUSTER, PATIENCE};
use anyhow::Context;
use pgstead_cluster_tests::Line;
use pgstead_types::Tick;
use std::time::Duration;

const BREAK: Duration = Duration::from_secs(3);
const THIN_BITS_PER_SECOND: u64 = 20_000_000;

/// Creates a cluster whose leader is in region a, and loads it while the lines are wide and short.
pub async fn start(deployment: &mut Deployment, options: &[&str]) -> anyhow::Result<()> {
    let megabytes: u64 = match std::env::var("MEGABYTES").ok().filter(|text| !text.is_empty()) {
        Some(text) => text.parse().with_context(|| format!("MEGABYTES is {text:?}; expected a number"))?,
        None => 100,
    };
    deployment.bed.found_and_join().await?;
    deployment.pgstead(&[&["cluster", "create", CLUSTER], options].concat()).await?;
    deployment.lead_from(1).await?;
    let session = deployment.gateway(1).await?.connect_within(PATIENCE).await?;
    let rows = format!("select n, md5(n::text) || repeat('x', 200) from generate_series(1, {}) n", megabytes * 3700);
    session.batch_execute(&format!("create table bulk as {rows}")).await?;
    // Otherwise autovacuum would write every page to the WAL again, during the measurement.
    session.batch_execute("vacuum (freeze, analyze) bulk").await?;
    deployment.bed.fill_wal_segment(CLUSTER, 14_000_000).await?;
    deployment.set_lines(Some(THIN_BITS_PER_SECOND));
    deployment.lead_from(1).await
}

async fn cut_for(deployment: &Deployment, other: char, time: Duration) {
    deployment.wan.cut('a', other);
    tokio::time::sleep(time).await;
    deployment.wan.heal();
}

async fn gaps_of_breaks(deployment: &Deployment, other: char, rounds: usize) -> anyhow::Result<Vec<Duration>> {
    let mut gaps = Vec::new();
    for _ in 0..rounds {
        let (writers, cut) = (deployment.writers(&[1]).await?, Tick::now());
        cut_for(deployment, other, BREAK).await;
        for _ in 0..50 {
            writers[0].all_write_again(Tick::now(), PATIENCE).await?;
        }
        gaps.push(deployment.stop(writers, 1).await?.longest_gap(cut).length);
    }
    Ok(gaps)
}

pub async fn two_sites(deployment: &Deployment, rounds: usize) -> anyhow::Result<Vec<Row>> {
    let gaps = gaps_of_breaks(deployment, 'b', rounds).await?;
    Ok(vec![Row::times("time without writes around a break of 3 s, two sites", gaps, Duration::ZERO)])
}

pub async fn region_lost(deployment: &mut Deployment, rounds: usize) -> anyhow::Result<Vec<Row>> {
    deployment.bed.kill_node(2)?;
    let (rtt, bits_per_second) = (deployment.distances.between('a', 'c'), Some(THIN_BITS_PER_SECOND));
    deployment.wan.set_line('a', 'c', Line { rtt, bits_per_second, loss_percent: 2, mtu: None });
    let gaps = gaps_of_breaks(deployment, 'c', rounds).await?;
    Ok(vec![Row::times("the same, with one of three regions lost and 2 % loss", gaps, Duration::ZERO)])
}

/// The cluster has one member. It gets a standby in b twice.
pub async fn broken_copy(deployment: &Deployment) -> anyhow::Result<Vec<Row>> {
    let copy = async || {
        deployment.bed.fill_wal_segment(CLUSTER, 100_000).await?;
        let before = deployment.wan.bytes('a', 'b');
        deployment.pgstead(&["cluster", "update", CLUSTER, "--members-in", "a=1,b=1"]).await?;
        anyhow::Ok((deployment.wan.bytes('a', 'b') - before) as f64 / 1e6)
    };
    // The copy of 100 MB takes less than a minute, so the breaks come more often than that.
    let breaks = async || -> ! {
        loop {
            let before = deployment.wan.bytes('a', 'b');
            while deployment.wan.bytes('a', 'b') - before < 5_000_000 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            cut_for(deployment, 'b', Duration::from_secs(6)).await;
            tokio::time::sleep(Duration::from_secs(20)).await;
        }
    };
    let calm_mb = copy().await?;
    deployment.pgstead(&["cluster", "update", CLUSTER, "--members-in", "a=1", "--yes"]).await?;
    let broken_mb = tokio::select! {
        sent = copy() => sent?,
        never = breaks() => match never {},
    };
    let text = format!("{broken_mb:.1} MB, {:.2} of a copy without breaks", broken_mb / calm_mb);
    Ok(vec![Row::text("bytes for a copy with breaks of 6 s, 20 s apart", text)])
}

/// The leader's region is cut off while a client writes there.
pub async fn rejoin(deployment: &Deployment) -> anyhow::Result<Vec<Row>> {
    let (writers, old) = (deployment.writers(&[1]).await?, deployment.bed.member_on(CLUSTER, 1).await?);
    let session = deployment.gateway(1).await?.connect_within(PATIENCE).await?;
    deployment.wan.cut('a', 'b');
    deployment.wan.cut('a', 'c');
    let _never_acknowledged = tokio::time::timeout(BREAK, session.batch_execute("insert into bulk values (0)")).await;
    deployment.writers(&[2]).await?.remove(0).stop().await;
    let received = || deployment.wan.bytes('b', 'a') + deployment.wan.bytes('c', 'a');
    let before = received();
    deployment.wan.heal();
    let is_rebuilt = async || match deployment.bed.member_on(CLUSTER, 1).await {
        Ok(member) if member.incarnation > old.incarnation => Ok(()),
        _ => Err("it has not".to_string()),
    };
    deployment.bed.wait_for("the old leader has diverged", PATIENCE, is_rebuilt).await?;
    deployment.bed.wait_healthy(CLUSTER, 30 * PATIENCE).await?;
    deployment.stop(writers, 2).await?;
    let text = format!("{:.0} MB", (received() - before) as f64 / 1e6);
    Ok(vec![Row::text("bytes for a rejoin after one unacknowledged row", text)])
}

pub async fn added_member(deployment: &Deployment) -> anyhow::Result<Vec<Row>> {
    deployment.set_lines(None);
    deployment.bed.fill_wal_segment(CLUSTER, 100_000).await?;
    deployment.set_lines(Some(8_000_000));
    let (writers, asked) = (deployment.writers(&[1]).await?, Tick::now());
    deployment.pgstead(&["cluster", "update", CLUSTER, "--members-in", "a=1,b=1,c=1"]).await?;
    let gap = deployment.stop(writers, 1).await?.longest_gap(asked).length;
    Ok(vec![Row::times("longest pause of commits while a member is added, at 8 Mbit/s", vec![gap], Duration::ZERO)])
}
