//! Measures the daemons, guards and gateways of three idle nodes with one cluster.

use pgstead_cluster_tests::figures::summary;
use pgstead_cluster_tests::{Testbed, idle_usage};
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(20);

pub async fn measure(rounds: usize) -> anyhow::Result<()> {
    let bed = Testbed::start(3).await?;
    bed.create_cluster(&ClusterSpec { members: 3, ..ClusterSpec::named("app") }).await?;
    let (mut megabytes, mut cpu_percent) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let nodes = idle_usage::measure(&bed, ROUND).await?;
        megabytes.push(nodes.iter().map(|node| node.pss_kib as f64 * 1024.0 / 1e6).sum());
        cpu_percent.push(nodes.iter().map(|node| node.cpu_percent).sum());
    }
    let (memory, cpu) = (summary(&megabytes, 1), summary(&cpu_percent, 2));
    println!("three idle nodes with one cluster: {memory} MB (PSS), {cpu} % of a core");
    Ok(())
}
