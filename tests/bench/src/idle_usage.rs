//! Measures the memory and CPU time that the daemon, the guards and the gateway of an idle node use.

use crate::outage::CLUSTER;
use anyhow::Context;
use pgstead_cluster_tests::{Process, Setup, Testbed};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use serde::Serialize;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The unit of CPU times in `/proc/<pid>/stat`. It is fixed for user space, whatever the kernel's tick rate is.
const TICKS_PER_SECOND: f64 = 100.0;

/// The memory and CPU use of pgstead's own processes on one node.
#[derive(Clone, Debug, Serialize)]
pub struct Usage {
    pub node: String,
    pub pss_kib: u64,
    /// Estimated memory of daemon, guards and gateway on a dedicated host, where no other node shares the program's pages.
    pub alone_kib: u64,
    pub pss_kib_of: Vec<(String, u64)>,
    pub memory_of: Vec<(String, Memory)>,
    /// CPU use in percent of one core.
    pub cpu_percent: f64,
    pub cpu_percent_of: Vec<(String, f64)>,
}

/// Three nodes of this binary, with one cluster of three members.
pub async fn start_idle_cluster(binary: &Path) -> anyhow::Result<Testbed> {
    let bed = Testbed::start_of(binary, Setup { nodes: 3, ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec::named(CLUSTER)).await?;
    Ok(bed)
}

fn managers(bed: &Testbed, number: usize) -> Vec<Process> {
    let ours = |process: &Process| ["daemon", "guard", "gateway"].contains(&process.role().as_str());
    bed.processes(number).into_iter().filter(ours).collect()
}

/// The memory of one process in KiB, from `/proc/<pid>/smaps_rollup`.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Memory {
    /// Proportional set size: each shared page is divided equally among the processes that map it.
    pub pss: u64,
    pub private: u64,
    pub shared: u64,
    /// The pages that no file backs: heap, stacks, and tables that the loader has relocated.
    pub anonymous: u64,
}

fn memory(pid: i32) -> anyhow::Result<Memory> {
    let path = format!("/proc/{pid}/smaps_rollup");
    let text = fs::read_to_string(&path).with_context(|| format!("{path} cannot be read"))?;
    let field = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = line.and_then(|rest| rest.trim().trim_end_matches(" kB").parse::<u64>().ok());
        number.with_context(|| format!("{path} tells no {name}"))
    };
    Ok(Memory {
        pss: field("Pss")?,
        private: field("Private_Clean")? + field("Private_Dirty")?,
        shared: field("Shared_Clean")? + field("Shared_Dirty")?,
        anonymous: field("Anonymous")?,
    })
}

/// Returns the user and system CPU time of a process since its start, in clock ticks.
fn cpu_ticks(pid: i32) -> anyhow::Result<u64> {
    sum_of_stat(pid, 11..13)
}

/// The seconds of CPU time of a process and of the children that it has reaped.
pub fn cpu_seconds_with_children(pid: i32) -> anyhow::Result<f64> {
    Ok(sum_of_stat(pid, 11..15)? as f64 / TICKS_PER_SECOND)
}

fn sum_of_stat(pid: i32, places: std::ops::Range<usize>) -> anyhow::Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, rest) = stat.rsplit_once(") ").context("a stat line has the name in parentheses")?;
    let fields: Vec<&str> = rest.split(' ').collect();
    Ok(fields[places].iter().map(|field| field.parse::<u64>()).sum::<Result<u64, _>>()?)
}

/// The user and system CPU time of a process since its start, in steps of 10 ms.
pub fn cpu_time(pid: i32) -> anyhow::Result<Duration> {
    Ok(Duration::from_secs_f64(cpu_ticks(pid)? as f64 / TICKS_PER_SECOND))
}

/// The resident memory of a process, with all pages that it shares.
pub fn resident_kib(pid: i32) -> anyhow::Result<u64> {
    memory(pid).map(|memory| memory.private + memory.shared)
}

pub async fn measure(bed: &Testbed, time: Duration) -> anyhow::Result<Vec<Usage>> {
    let begun = Tick::now();
    let mut before = Vec::new();
    for node in bed.nodes() {
        for process in managers(bed, node.number) {
            before.push((node.number, process.role(), process.pid, cpu_ticks(process.pid)?));
        }
    }
    tokio::time::sleep(time).await;
    let passed = Tick::now().since(begun).as_secs_f64();
    let mut all = Vec::new();
    for node in bed.nodes() {
        let (mut memory_of, mut cpu) = (Vec::new(), Vec::new());
        let (mut private, mut shared) = (0, 0);
        for (_, role, pid, ticks) in before.iter().filter(|(number, ..)| *number == node.number) {
            let memory = memory(*pid)?;
            memory_of.push((role.clone(), memory));
            private += memory.private;
            // Daemon, guards and gateway run the same binary and share mostly the same pages, so only the largest shared size is counted.
            shared = memory.shared.max(shared);
            let used = (cpu_ticks(*pid)? - ticks) as f64 / TICKS_PER_SECOND;
            cpu.push((role.clone(), 100.0 * used / passed));
        }
        all.push(Usage {
            node: node.name.clone(),
            pss_kib: memory_of.iter().map(|(_, memory)| memory.pss).sum(),
            alone_kib: private + shared,
            pss_kib_of: memory_of.iter().map(|(role, memory)| (role.clone(), memory.pss)).collect(),
            memory_of,
            cpu_percent: cpu.iter().map(|(_, percent)| percent).sum(),
            cpu_percent_of: cpu,
        });
    }
    Ok(all)
}
