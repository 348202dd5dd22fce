//! Reads a member's use from its cgroup. The files of a missing controller do not exist, and their figures stay unknown.

use super::counters::{Counters, read, read_pressure_us, value, word};
use pgstead_types::Bytes;
use std::collections::BTreeSet;
use std::path::Path;

/// Whether the process is in the cgroup or below it. The counters of an empty cgroup would pass for an idle member.
pub fn holds(group: &Path, pid: i32) -> bool {
    let text = read(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let own = text.lines().find_map(|line| line.strip_prefix("0::"));
    own.is_some_and(|own| Path::new(own).iter().any(|part| Some(part) == group.file_name()))
}

/// Returns the counters and the memory in use. `disks` has the numbers of the host's physical disks.
pub fn observe(group: &Path, disks: &BTreeSet<String>) -> (Counters, Option<Bytes>) {
    let (memory, io) = (read(group.join("memory.stat")).unwrap_or_default(), read(group.join("io.stat")));
    let counters = Counters {
        cpu_us: read(group.join("cpu.stat")).and_then(|text| value(&text, "usage_usec ")),
        // Linux 5.9 renamed the counter.
        refaults: value(&memory, "workingset_refault_file ").or_else(|| value(&memory, "workingset_refault ")),
        read_bytes: io.as_ref().map(|text| disk_bytes(text, "rbytes=", disks)),
        written_bytes: io.as_ref().map(|text| disk_bytes(text, "wbytes=", disks)),
        network_bytes: None,
        cpu_wait_us: read_pressure_us(group.join("cpu.pressure")),
        memory_wait_us: read_pressure_us(group.join("memory.pressure")),
        disk_wait_us: read_pressure_us(group.join("io.pressure")),
    };
    let used = value(&memory, "anon ").zip(value(&memory, "shmem ")).map(|(private, shared)| Bytes(private + shared));
    (counters, used)
}

/// `io.stat` may count a request again on each layer of LVM, or only on the upper ones. So take the greater of the physical disks' sum
/// and the busiest device.
fn disk_bytes(stat: &str, key: &str, disks: &BTreeSet<String>) -> u64 {
    let (mut physical, mut busiest) = (0, 0);
    for line in stat.lines() {
        let bytes = line.split_once(key).and_then(|(_, rest)| word(rest, 0)).unwrap_or(0);
        busiest = bytes.max(busiest);
        if line.split(' ').next().is_some_and(|device| disks.contains(device)) {
            physical += bytes;
        }
    }
    busiest.max(physical)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_controller_adds_its_figures_and_stacked_devices_count_once() {
        let (group, disks) = (tempfile::tempdir().unwrap(), ["8:0", "8:16"].map(String::from).into());
        let put = |file, text| std::fs::write(group.path().join(file), text).unwrap();
        put("cpu.stat", "usage_usec 900\nuser_usec 800\n");
        put("cpu.pressure", "some avg10=1.00 avg60=0.00 avg300=0.00 total=70\nfull avg10=0.00 total=5\n");
        let bare = Counters { cpu_us: Some(900), cpu_wait_us: Some(70), ..Counters::default() };
        assert_eq!(observe(group.path(), &disks), (bare, None));

        put("memory.stat", "anon 100\nfile 9000\nshmem 20\nanon_thp 4\nworkingset_refault_file 3\n");
        put("io.stat", "253:4 rbytes=10 wbytes=50 rios=1\n8:0 rbytes=10 wbytes=0 rios=1\n8:16 rbytes=5 wbytes=0\n");
        let whole = Counters { refaults: Some(3), read_bytes: Some(15), written_bytes: Some(50), ..bare };
        assert_eq!(observe(group.path(), &disks), (whole, Some(Bytes(120))));
    }
}
