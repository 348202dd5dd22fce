//! Gives the controller the first core and all other processes the second, and reads how busy they are.

use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Process, Testbed};
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

pub struct Cores {
    allowed: CpuSet,
    controller: usize,
    others: usize,
}

impl Cores {
    pub fn find() -> anyhow::Result<Self> {
        let allowed = sched_getaffinity(None)?;
        let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)));
        ensure!(cores.len() >= 2, "this process may use {} core; the benchmark needs two", cores.len());
        Ok(Self { allowed, controller: cores[0], others: cores[1] })
    }

    /// Returns the controller's daemon.
    pub fn divide(&self, bed: &Testbed, controller: usize) -> anyhow::Result<Process> {
        let pids = bed.nodes().iter().flat_map(|node| bed.processes(node.number)).map(|process| process.pid);
        for pid in pids.chain([rustix::process::getpid().as_raw_pid()]) {
            pin(pid, &only(self.others));
        }
        let daemon = bed.processes(controller).into_iter().find(|process| process.role() == "daemon");
        let daemon = daemon.context("the controller has no daemon")?;
        pin(daemon.pid, &only(self.controller));
        Ok(daemon)
    }

    /// The busy and the total time of the second core, in clock ticks.
    pub fn others_ticks(&self) -> anyhow::Result<(u64, u64)> {
        let (text, name) = (std::fs::read_to_string("/proc/stat")?, format!("cpu{} ", self.others));
        let line = text.lines().find_map(|line| line.strip_prefix(&name)).context("/proc/stat lacks the core")?;
        let ticks: Vec<u64> = line.split(' ').take(8).map(str::parse).collect::<Result<_, _>>()?;
        let total: u64 = ticks.iter().sum();
        // The fourth and fifth figures are the idle time and the wait for I/O.
        Ok((total - ticks.iter().skip(3).take(2).sum::<u64>(), total))
    }
}

impl Drop for Cores {
    fn drop(&mut self) {
        pin(rustix::process::getpid().as_raw_pid(), &self.allowed);
    }
}

fn only(core: usize) -> CpuSet {
    let mut set = CpuSet::new();
    set.set(core);
    set
}

/// A thread that has ended meanwhile is skipped. New threads inherit the cores.
fn pin(pid: i32, cores: &CpuSet) {
    for task in std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
        if let Some(thread) = task.file_name().to_string_lossy().parse().ok().and_then(Pid::from_raw) {
            let _ = sched_setaffinity(Some(thread), cores);
        }
    }
}
