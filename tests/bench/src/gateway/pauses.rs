//! Measures how long writers pause at a switchover and after a killed host, and how many errors they get.

use super::deployment::start_nodes;
use super::memory;
use crate::figures::{ratio, summary};
use crate::outage::{CLUSTER, Fault, Outage, measure_pgstead, measure_reference};
use anyhow::{Context, bail};
use pgstead_cluster_tests::{Load, Reference, Testbed};
use std::path::PathBuf;
use std::time::Duration;

const IDLE_SESSIONS: usize = 500;
/// The size of each measurement's range of row ids.
const IDS_EACH: i64 = 1_000_000;

#[derive(Default)]
struct Series {
    gaps_ms: Vec<f64>,
    errors: usize,
    lost: usize,
}

impl Series {
    fn add(&mut self, outage: Outage) {
        self.gaps_ms.push(outage.gap.as_secs_f64() * 1000.0);
        self.errors += outage.failures;
        self.lost += outage.lost;
    }

    fn print(&self, name: &str, against: &Series) {
        let (gaps, ratio) = (summary(&self.gaps_ms, 0), ratio(&self.gaps_ms, &against.gaps_ms));
        println!("| {name} | {gaps} | {ratio} | {} | {} |", self.errors, self.lost);
    }
}

/// Hands out row ids, so that measurements on one table do not collide.
struct Ids(i64);

impl Ids {
    fn take(&mut self) -> i64 {
        self.0 += IDS_EACH;
        self.0
    }
}

pub async fn measure(binaries: &[PathBuf], rounds: usize) -> anyhow::Result<()> {
    let mut beds = Vec::new();
    for binary in binaries {
        beds.push(start_nodes(binary, 3).await?);
    }
    let (mut reference, mut ids, mut lost) = (Reference::start().await?, Ids(0), 0);
    println!("\nFour writers: the longest time without an acknowledged write, in {rounds} rounds.\n");
    println!("| | ms | ratio within a round | errors | rows lost |\n|---|--:|--:|--:|--:|");
    for fault in [Fault::NodeKilled, Fault::Switchover] {
        let (mut pair, mut each) = (Series::default(), [Series::default(), Series::default()]);
        for _ in 0..rounds {
            for (bed, series) in beds.iter_mut().zip(&mut each) {
                series.add(inject(bed, fault, &mut ids).await?);
            }
            pair.add(measure_reference(&mut reference, fault, Load::default(), ids.take()).await?);
        }
        pair.print(&format!("{fault}: the scripted pair"), &pair);
        for (name, series) in ["pgstead", "BESIDE"].iter().zip(&each).take(beds.len()) {
            series.print(&format!("{fault}: {name}, to the pair"), &pair);
            lost += series.lost;
        }
        if fault == Fault::Switchover {
            let crowded = among_idle_sessions(&mut beds[0], rounds, &mut ids).await?;
            crowded.print(&format!("the same with {IDLE_SESSIONS} idle sessions, to none"), &each[0]);
            lost += crowded.lost;
        }
    }
    if lost > 0 {
        bail!("{lost} acknowledged rows were lost");
    }
    Ok(())
}

async fn inject(bed: &mut Testbed, fault: Fault, ids: &mut Ids) -> anyhow::Result<Outage> {
    let outage = measure_pgstead(bed, fault, Load::default(), ids.take()).await?;
    outage.context("the controller stayed on the leader's node")
}

/// Switches over while many sessions are idle. Each of them must answer afterwards, or it counts as an error.
async fn among_idle_sessions(bed: &mut Testbed, rounds: usize, ids: &mut Ids) -> anyhow::Result<Series> {
    let idle = memory::open(&bed.read_write(CLUSTER).await?, IDLE_SESSIONS).await?;
    let mut series = Series::default();
    for _ in 0..rounds {
        series.add(inject(bed, Fault::Switchover, ids).await?);
        for client in &idle {
            let answer = tokio::time::timeout(Duration::from_secs(30), client.simple_query("select 1")).await;
            series.errors += usize::from(!matches!(answer, Ok(Ok(_))));
        }
    }
    Ok(series)
}
