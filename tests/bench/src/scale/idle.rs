//! Measures the daemons, guards and gateways of three idle nodes with one cluster. `BESIDE` names a binary that is measured afterwards.

use crate::figures::{binaries, summary};
use crate::idle_usage::{self, Usage, start_idle_cluster};
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(20);

pub async fn measure(rounds: usize) -> anyhow::Result<()> {
    for binary in binaries()? {
        let bed = start_idle_cluster(&binary).await?;
        let (mut memory, mut cpu_percent, mut nodes) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..rounds {
            nodes = idle_usage::measure(&bed, ROUND).await?;
            memory.push(nodes.iter().map(|node| megabytes(node.pss_kib)).sum());
            cpu_percent.push(nodes.iter().map(|node| node.cpu_percent).sum());
        }
        println!("{}", binary.display());
        print_processes(&nodes);
        let (memory, cpu) = (summary(&memory, 1), summary(&cpu_percent, 2));
        println!("three idle nodes with one cluster: {memory} MB (PSS), {cpu} % of a core");
    }
    Ok(())
}

fn print_processes(nodes: &[Usage]) {
    println!("node  process      PSS  private   shared  anonymous   (MB, in the last round)");
    for node in nodes {
        for (role, memory) in &node.memory_of {
            let [pss, private, shared, anonymous] =
                [memory.pss, memory.private, memory.shared, memory.anonymous].map(megabytes);
            println!("{:<5} {role:<8} {pss:>7.1} {private:>8.1} {shared:>8.1} {anonymous:>10.1}", node.node);
        }
    }
}

fn megabytes(kib: u64) -> f64 {
    kib as f64 * 1024.0 / 1e6
}
