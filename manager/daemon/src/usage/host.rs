//! The size and the load of the whole host, from `/proc` and `/sys`.

use super::averages::{LONG, Windows};
use super::counters::{CLOCK_TICK_US, Counters, Rates, read, read_pressure_us, value, word};
use crate::host::config::NodeConfig;
use pgstead_types::resources::{Averages, Cpus, Figures, NodeCapacity, Reservation};
use pgstead_types::{Bytes, Tick};
use std::collections::BTreeSet;
use std::path::PathBuf;

const SECTOR_BYTES: u64 = 512;

pub fn observe_capacity(config: &NodeConfig) -> NodeCapacity {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let installed = read("/proc/meminfo").and_then(|text| value(&text, "MemTotal:")).unwrap_or(0) * 1024;
    // Only in a container does the top cgroup have a limit.
    let allowed = read("/sys/fs/cgroup/memory.max").and_then(|text| word(&text, 0)).unwrap_or(u64::MAX);
    let host = Reservation { cpu: Cpus::from_thousandths(cpus as u64 * 1000), memory: Bytes(installed.min(allowed)) };
    let Reservation { cpu, memory } = config.reserve.left_of(host);
    NodeCapacity {
        cpu,
        reservable_cpu: Cpus((f64::from(cpu.0) * config.cpu_overcommit.unwrap_or(1.0)).round() as u32),
        memory,
        disk_rate: config.disk_rate.map(|rate| rate.0),
        network_rate: config.network_rate.map(|rate| rate.0),
    }
}

/// The host's hardware. Virtual devices, such as logical volumes and bonds, would count the same bytes again.
#[derive(Default, PartialEq)]
pub struct Devices {
    disks: BTreeSet<PathBuf>,
    /// The disks as `major:minor`.
    pub disk_numbers: BTreeSet<String>,
    interfaces: BTreeSet<PathBuf>,
}

impl Devices {
    fn list() -> Self {
        let all = |class| std::fs::read_dir(class).into_iter().flatten().flatten().map(|entry| entry.path());
        let hardware = |class| all(class).filter(|path| path.join("device").exists()).collect::<BTreeSet<_>>();
        let (disks, mut interfaces) = (hardware("/sys/block"), hardware("/sys/class/net"));
        if interfaces.is_empty() {
            // A container has only virtual interfaces.
            interfaces.extend(all("/sys/class/net").filter(|path| path.is_dir() && !path.ends_with("lo")));
        }
        let numbers = disks.iter().filter_map(|disk| Some(read(disk.join("dev"))?.trim().to_string()));
        Self { disk_numbers: numbers.collect(), disks, interfaces }
    }

    fn read_counters(&self) -> Counters {
        let disks: Vec<_> = self.disks.iter().map(|disk| read(disk.join("stat"))).collect();
        let bytes = |place| total(disks.iter().map(|text| Some(word(text.as_ref()?, place)? * SECTOR_BYTES)));
        let files = ["statistics/rx_bytes", "statistics/tx_bytes"];
        let traffic = self.interfaces.iter().flat_map(|interface| files.map(|file| interface.join(file)));
        Counters {
            read_bytes: bytes(2),
            written_bytes: bytes(6),
            network_bytes: total(traffic.map(|file| word(&read(file)?, 0))),
            ..Counters::default()
        }
    }
}

/// `None` without values, or if one is unknown.
fn total(values: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    values.reduce(|sum, more| sum?.checked_add(more?))?
}

/// The times `user`, `nice`, `system`, `irq` and `softirq` of proc_stat(5).
fn busy_us(stat: &str) -> Option<u64> {
    Some(total([1, 2, 3, 6, 7].into_iter().map(|place| word(stat, place)))? * CLOCK_TICK_US)
}

fn used_memory(meminfo: &str) -> Option<Bytes> {
    Some(Bytes(value(meminfo, "MemTotal:")?.saturating_sub(value(meminfo, "MemAvailable:")?) * 1024))
}

#[derive(Default)]
pub struct HostMeter {
    pub devices: Devices,
    listed: Option<Tick>,
    rates: Rates,
    windows: Windows,
}

impl HostMeter {
    pub fn measure(&mut self) -> Averages {
        let at = Tick::now();
        if self.listed.is_none_or(|listed| at.since(listed) >= LONG) {
            let devices = Devices::list();
            if devices != self.devices {
                // The totals of other devices cannot be compared.
                (self.devices, self.rates) = (devices, Rates::default());
            }
            self.listed = Some(at);
        }
        let counters = Counters {
            cpu_us: read("/proc/stat").as_deref().and_then(busy_us),
            cpu_wait_us: read_pressure_us("/proc/pressure/cpu"),
            memory_wait_us: read_pressure_us("/proc/pressure/memory"),
            disk_wait_us: read_pressure_us("/proc/pressure/io"),
            ..self.devices.read_counters()
        };
        let memory = read("/proc/meminfo").as_deref().and_then(used_memory);
        self.windows.add(at, Figures { memory, ..self.rates.advance(at, counters) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_and_available_memory_are_not_in_use() {
        assert_eq!(busy_us("cpu  1 2 4 1000 2000 8 16 4000 0 0\ncpu0 1 2"), Some(310_000));
        assert_eq!(used_memory("MemTotal:  10 kB\nMemFree: 1 kB\nMemAvailable:  6 kB\n"), Some(Bytes(4096)));
        assert_eq!(Devices::default().read_counters(), Counters::default());
    }
}
