//! Measures three idle nodes with one cluster, and three idle servers under Patroni at the same time. The CPU time is that of all their
//! processes, with Postgres and with those that have ended. `BESIDE` names a binary that is measured afterwards.

use super::patroni::Patroni;
use crate::figures::{binaries, ratio, summary};
use crate::idle_usage::{self, Usage, cpu_seconds_with_children, start_idle_cluster};
use pgstead_cluster_tests::Process;
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::time::Duration;

/// Some checks, and autovacuum, run once a minute.
const ROUND: Duration = Duration::from_secs(60);
/// The checks that follow a start are over by then.
const SETTLING: Duration = Duration::from_secs(20);

/// CPU time or use for each kind of program.
type Shares = BTreeMap<String, f64>;

pub async fn measure(rounds: usize) -> anyhow::Result<()> {
    let patroni = Patroni::start().await?;
    for binary in binaries()? {
        let bed = start_idle_cluster(&binary).await?;
        let read = || {
            let ours = bed.nodes().iter().flat_map(|node| bed.processes(node.number)).collect();
            (Tick::now(), cpu_seconds(ours), cpu_seconds(patroni.processes()))
        };
        tokio::time::sleep(SETTLING).await;
        let (mut memory, mut ours, mut theirs, mut nodes) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for _ in 0..rounds {
            let before = read();
            nodes = idle_usage::measure(&bed, ROUND).await?;
            let after = read();
            memory.push(nodes.iter().map(|node| megabytes(node.pss_kib)).sum());
            ours.push(percent(&before.1, after.1, after.0.since(before.0)));
            theirs.push(percent(&before.2, after.2, after.0.since(before.0)));
        }
        println!("{}", binary.display());
        print_processes(&nodes);
        println!("daemons, guards and gateways: {} MB (PSS)", summary(&memory, 1));
        let (ours, theirs) = (print_cpu("pgstead", &ours), print_cpu("Patroni", &theirs));
        println!("ratio to Patroni: {}", ratio(&ours, &theirs));
    }
    Ok(())
}

/// The time of a process that has ended is in its parent's.
fn cpu_seconds(processes: Vec<Process>) -> Shares {
    let mut shares = Shares::new();
    for process in processes {
        let kind = if process.program == "pgstead" { process.role() } else { process.program.clone() };
        *shares.entry(kind).or_default() += cpu_seconds_with_children(process.pid).unwrap_or(0.0);
    }
    shares
}

fn percent(before: &Shares, mut after: Shares, time: Duration) -> Shares {
    for (kind, seconds) in before {
        *after.entry(kind.clone()).or_default() -= seconds;
    }
    after.into_iter().map(|(kind, seconds)| (kind, 100.0 * seconds / time.as_secs_f64())).collect()
}

/// Returns each round's total.
fn print_cpu(name: &str, rounds: &[Shares]) -> Vec<f64> {
    let totals: Vec<f64> = rounds.iter().map(|round| round.values().sum()).collect();
    println!("{name}, three idle nodes with Postgres: {} % of a core", summary(&totals, 2));
    for kind in rounds.first().into_iter().flat_map(Shares::keys) {
        println!(
            "  {kind:<10} {}",
            summary(&Vec::from_iter(rounds.iter().filter_map(|round| round.get(kind).copied())), 2)
        );
    }
    totals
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
