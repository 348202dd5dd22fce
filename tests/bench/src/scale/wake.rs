//! Measures a wake from sleep, from the client's first packet to its first commit, beside a failover of the same cluster.

use crate::figures::{ratio, summary};
use crate::outage::{CLUSTER, Fault, PATIENCE, measure_pgstead};
use anyhow::Context;
use pgstead_cluster_tests::{Load, Testbed};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;

const IDS_PER_ROUND: i64 = 1_000_000;

pub async fn measure(rounds: usize) -> anyhow::Result<()> {
    let mut bed = Testbed::start(3).await?;
    bed.create_cluster(&ClusterSpec::named(CLUSTER)).await?;
    let target = bed.read_write(CLUSTER).await?;
    target.connect().await?.batch_execute("CREATE TABLE wakes (at timestamptz)").await?;
    let (mut failovers, mut wakes) = (Vec::new(), Vec::new());
    for round in 1..=rounds as i64 {
        let outage = measure_pgstead(&mut bed, Fault::PostmasterKilled, Load::default(), round * IDS_PER_ROUND).await?;
        failovers.push(outage.context("the controller did not leave the leader's node")?.gap.as_secs_f64() * 1000.0);
        bed.wait_healthy(CLUSTER, PATIENCE).await?;
        let client = bed.client()?;
        let has_no_process = async || {
            client.sleep_cluster(CLUSTER).await.map_err(|error| error.to_string())?;
            let left = (1..=3).flat_map(|node| bed.processes(node)).find(|process| process.role() == "guard");
            left.map_or(Ok(()), |guard| Err(format!("{guard} runs")))
        };
        bed.wait_for("the cluster is asleep", PATIENCE, has_no_process).await?;
        let begun = Tick::now();
        target.connect().await?.batch_execute("INSERT INTO wakes VALUES (now())").await?;
        wakes.push(Tick::now().since(begun).as_secs_f64() * 1000.0);
    }
    println!("A cluster of three members, {rounds} rounds; the median with the lowest and the highest value:");
    println!("  failover after a killed postmaster, gap between commits   {} ms", summary(&failovers, 0));
    println!("  wake, from connecting to the first commit                 {} ms", summary(&wakes, 0));
    println!("  wake / failover (aim: at most 2)                          {}", ratio(&wakes, &failovers));
    Ok(())
}
