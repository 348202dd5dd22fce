//! `make bench-console` measures whether watchers slow a failover down: event streams, open pages, a dead webhook and hanging hooks.
//! It kills the leader's node in turn with and without them. Then it measures the size and the time of each page.

mod https;
mod pages;
mod watchers;

use crate::figures::{ratio, rounds_or, summary};
use crate::outage::{ATTEMPTS, CLUSTER, Fault, PATIENCE, measure_pgstead};
use anyhow::{Context, bail, ensure};
use https::Nodes;
use pgstead_cluster_tests::{Load, Setup, Testbed};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use std::path::Path;
use watchers::{PAGES, STREAMS, Watchers};

/// Size of each failover's range of row ids, so that ids never collide.
const IDS_PER_FAILOVER: i64 = 1_000_000;

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
pub async fn main() -> anyhow::Result<()> {
    let (rounds, hooks) = (rounds_or(10)?, tempfile::tempdir()?);
    tokio::select! {
        result = bench(rounds, hooks.path()) => result,
        // Cancelling the benchmark drops the testbed, which kills all its processes.
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}

async fn bench(rounds: usize, hooks: &Path) -> anyhow::Result<()> {
    let begun = Tick::now();
    let config = format!("[hooks]\ndirectory = {hooks:?}");
    let mut bed = Testbed::start_with(Setup { nodes: 3, config, ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec::named(CLUSTER)).await?;
    let nodes = Nodes::of(&bed)?;
    println!("{rounds} rounds. The watchers are {STREAMS} streams, {PAGES} pages, a dead webhook and hanging hooks.");
    let (mut alone_ms, mut watched_ms) = (Vec::new(), Vec::new());
    let mut first_id = 0;
    for round in 1..=rounds {
        // The order changes with each round, so that neither kind always follows the other.
        for is_watched in [round % 2 == 0, round % 2 == 1] {
            bed.wait_healthy(CLUSTER, PATIENCE).await?;
            let watchers = if is_watched { Some(Watchers::start(&bed, &nodes, hooks).await?) } else { None };
            first_id += IDS_PER_FAILOVER;
            let outage = measure_pgstead(&mut bed, Fault::NodeKilled, Load::default(), first_id).await?;
            let outage = outage.with_context(|| format!("the controller was on the leader's node {ATTEMPTS} times"))?;
            ensure!(outage.lost == 0, "{} acknowledged rows were lost", outage.lost);
            let watched_by = match watchers {
                Some(watchers) => watchers.stop(&bed).await?,
                None => "no watchers".to_string(),
            };
            println!("{round:>3} {:>6} ms  {watched_by}", outage.gap.as_millis());
            let gaps = if is_watched { &mut watched_ms } else { &mut alone_ms };
            gaps.push(outage.gap.as_secs_f64() * 1000.0);
        }
    }
    let build = if cfg!(debug_assertions) { "DEBUG" } else { "release" };
    println!("\nLongest time without an acknowledged write, ms: median (lowest to highest), {build} build");
    println!("without watchers  {}", summary(&alone_ms, 0));
    println!("with watchers     {}", summary(&watched_ms, 0));
    println!("ratio in a round  {}", ratio(&watched_ms, &alone_ms));
    bed.wait_healthy(CLUSTER, PATIENCE).await?;
    pages::measure(&nodes).await?;
    println!("\nThe whole run took {} s.", Tick::now().since(begun).as_secs());
    Ok(())
}
