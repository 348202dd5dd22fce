//! `make bench-runtimes` measures pgbench and failovers in a container, beside a plain process. Both clusters are on the same three
//! nodes and take turns, so a change in the machine's speed affects both alike. `PARTS=boot` measures a microVM instead.

mod boot;

use crate::figures::{ratio, rounds_or, summary};
use anyhow::{Context, bail};
use pgstead_cluster_tests::{Load, Testbed, Writers, check, postgres_bin, run};
use pgstead_types::Tick;
use pgstead_types::spec::{ClusterSpec, Runtime};
use std::time::Duration;

const CLUSTERS: [(&str, Runtime); 2] = [("plain", Runtime::Process), ("isolated", Runtime::Container)];
const ROUND_SECONDS: &str = "3";
/// With more kills, members count as crashing in a loop, and their starts are delayed.
const FAILOVER_ROUNDS_MAX: usize = 6;
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::main(flavor = "current_thread")]
pub async fn main() -> anyhow::Result<()> {
    let run = async {
        match std::env::var("PARTS").unwrap_or_default().as_str() {
            "" => bench(rounds_or(10)?).await,
            "boot" => boot::bench(rounds_or(5)?).await,
            other => bail!("there is no part {other:?}; expected boot, or none"),
        }
    };
    tokio::select! {
        result = run => result,
        // Cancelling the benchmark drops the testbed, which kills every process of the nodes.
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}

async fn bench(rounds: usize) -> anyhow::Result<()> {
    let bed = Testbed::start(3).await?;
    for (name, runtime) in CLUSTERS {
        bed.create_cluster(&ClusterSpec { runtime: Some(runtime), ..ClusterSpec::named(name) }).await?;
        pgbench(&bed, name, &["--initialize", "--scale=4"]).await?;
    }
    println!("| | process | container | container to process |\n|---|---|---|---|");
    for script in ["select-only", "tpcb-like"] {
        let rate = async |cluster: &str| {
            let output = pgbench(&bed, cluster, &["-n", "-c", "4", "-T", ROUND_SECONDS, "-b", script]).await?;
            let rate = output.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
            rate.with_context(|| format!("pgbench printed no rate: {output}"))
        };
        compare(&format!("pgbench {script}, transactions a second"), rounds, rate).await?;
    }
    let failover = async |cluster: &str| failover_ms(&bed, cluster).await;
    compare("failover after a killed postmaster, ms without writes", rounds.min(FAILOVER_ROUNDS_MAX), failover).await
}

/// Prints one row. The order changes with each round.
async fn compare(what: &str, rounds: usize, measure: impl AsyncFn(&str) -> anyhow::Result<f64>) -> anyhow::Result<()> {
    let mut values = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        for index in [round % 2, 1 - round % 2] {
            values[index].push(measure(CLUSTERS[index].0).await?);
        }
    }
    let [process, container] = &values;
    println!("| {what} | {} | {} | {} |", summary(process, 0), summary(container, 0), ratio(container, process));
    Ok(())
}

/// Connects to the leader itself, because the gateway's time would hide a difference.
async fn pgbench(bed: &Testbed, cluster: &str, options: &[&str]) -> anyhow::Result<String> {
    let (connection, ca) = (bed.connection(cluster).await?, bed.folder().join("ca.pem"));
    std::fs::write(&ca, &connection.ca_pem)?;
    let url = connection.direct.url.replace("sslrootcert=ca.pem", &format!("sslrootcert={}", ca.display()));
    run(&postgres_bin()?.join("pgbench"), &[options, &[&url]].concat(), &[]).await?.output().context("pgbench")
}

async fn failover_ms(bed: &Testbed, cluster: &str) -> anyhow::Result<f64> {
    bed.wait_healthy(cluster, PATIENCE).await?;
    let target = bed.read_write(cluster).await?;
    let first_id = i64::try_from(Tick::now().as_nanos() / 1000)?;
    let writers = Writers::start_at(&target, Load::default(), first_id).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    let (leader, before) = (bed.leader_node(cluster).await?, Tick::now());
    bed.kill_postmaster(cluster, leader).await?;
    bed.wait_for_another_leader(cluster, leader, PATIENCE).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    let written = writers.stop().await;
    anyhow::ensure!(check(&target, &written.acknowledged).await?.lost.is_empty(), "commits were lost");
    bed.wait_healthy(cluster, PATIENCE).await?;
    Ok(written.longest_gap(before).length.as_secs_f64() * 1000.0)
}
