//! Measures one member for the life of its postmaster. The cgroup's figures come first, and `/proc` fills their gaps.

use super::averages::{LONG, Windows};
use super::cgroup;
use super::counters::{Counters, Rates};
use super::host::Devices;
use super::processes::{ProcessTree, find_postmaster};
use pgstead_replication::proc::ProcessId;
use pgstead_types::resources::{Averages, Cpus, Figures};
use pgstead_types::{Bytes, MemberId, Tick};
use std::path::PathBuf;

/// One member in one round.
pub struct Target {
    pub member: MemberId,
    /// Set only while the member's postmaster is not known.
    pub guard: Option<ProcessId>,
    pub group: Option<PathBuf>,
    /// The gateway's figure.
    pub network: Option<Bytes>,
    pub is_autoscaled: bool,
}

pub struct MemberMeter {
    tree: ProcessTree,
    began: Tick,
    of_group: Rates,
    of_processes: Rates,
    of_background: Rates,
    windows: Windows,
}

pub struct Measured {
    pub averages: Averages,
    /// Whether the long average covers its whole time. Before that, the work of the start would pass for a peak.
    pub is_settled: bool,
    pub has_cpu_controller: bool,
}

impl MemberMeter {
    /// `None` if the guard runs no Postgres.
    pub fn under(guard: ProcessId) -> Option<Self> {
        Some(Self {
            tree: ProcessTree::new(find_postmaster(guard)?),
            began: Tick::now(),
            of_group: Rates::default(),
            of_processes: Rates::default(),
            of_background: Rates::default(),
            windows: Windows::default(),
        })
    }

    /// `None` once the postmaster has ended.
    pub fn measure(&mut self, target: &Target, devices: &Devices) -> Option<Measured> {
        let (postmaster, at) = (self.tree.postmaster, Tick::now());
        let sessions = postmaster.is_alive().then(|| self.tree.list())?;
        let group = target.group.as_deref().filter(|group| cgroup::holds(group, postmaster.pid));
        let (counters, memory) = group.map(|group| cgroup::observe(group, &devices.disk_numbers)).unwrap_or_default();
        let exact = Figures {
            memory,
            network: target.network,
            sessions: Some(sessions),
            ..self.of_group.advance(at, counters)
        };

        let has_gaps = memory.is_none() || [counters.cpu_us, counters.read_bytes, counters.cpu_wait_us].contains(&None);
        let (counters, memory) = if has_gaps { self.tree.observe() } else { Default::default() };
        let estimated = Figures { memory, ..self.of_processes.advance(at, counters) };

        let (exact, estimated) = (exact.to_array(), estimated.to_array());
        let sample = Figures::from_array(std::array::from_fn(|place| exact[place].or(estimated[place])));
        let cpu_us = target.is_autoscaled.then(|| self.tree.observe_background_us());
        let background = self.of_background.advance(at, Counters { cpu_us, ..Counters::default() }).cpu;
        let client_cpu = sample.cpu.zip(background).map(|(all, background)| Cpus(all.0.saturating_sub(background.0)));
        Some(Measured {
            averages: self.windows.add(at, Figures { client_cpu, ..sample }),
            is_settled: at.since(self.began) >= LONG,
            has_cpu_controller: group.is_some_and(|group| group.join("cpu.weight").exists()),
        })
    }
}
