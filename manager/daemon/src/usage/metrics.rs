//! What this node and its members reserve, use and wait for, in Prometheus' text format. An unknown figure has no series.

use super::handle::Usage;
use pgstead_types::record::Record;
use pgstead_types::resources::{Figures, Reservation};
use pgstead_types::{NodeId, Tick};
use std::fmt::Write;

/// The name, the help text and the divisor of each figure, in the order of [`Figures::to_array`].
const FIGURES: [(&str, &str, f64); Figures::COUNT] = [
    ("used_cpus", "CPUs in use", 1e3),
    ("used_memory_bytes", "Memory in use, without the page cache", 1.0),
    ("refaults_per_second", "Evicted pages that were read again", 1.0),
    ("disk_read_bytes_per_second", "Reads from disks", 1.0),
    ("disk_write_bytes_per_second", "Writes to disks", 1.0),
    ("network_bytes_per_second", "Traffic in both directions", 1.0),
    ("client_sessions", "Sessions of clients", 1.0),
    ("cpu_wait_ratio", "Share of the time in which a process waited for a CPU", 1e3),
    ("memory_wait_ratio", "Share of the time in which a process waited for memory", 1e3),
    ("disk_wait_ratio", "Share of the time in which a process waited for a disk", 1e3),
    ("client_cpus", "CPUs that clients use", 1e3),
];

/// The node, or one member.
struct Subject {
    labels: String,
    reserved: Reservation,
    used: Option<Figures>,
}

fn family(name: &str, help: &str, subjects: &[Subject], value: impl Fn(&Subject) -> Option<f64>) -> String {
    let mut lines = String::new();
    for (labels, value) in subjects.iter().filter_map(|subject| Some((&subject.labels, value(subject)?))) {
        let _ = writeln!(lines, "{name}{{{labels}}} {value}");
    }
    if lines.is_empty() { lines } else { format!("# HELP {name} {help}.\n# TYPE {name} gauge\n{lines}") }
}

fn families(kind: &str, subjects: &[Subject]) -> String {
    let name = |figure| format!("pgstead_{kind}_{figure}");
    let mut text = family(&name("reserved_cpus"), "Reserved CPUs", subjects, |one| Some(one.reserved.cpu.as_f64()));
    text +=
        &family(&name("reserved_memory_bytes"), "Reserved memory", subjects, |one| Some(one.reserved.memory.0 as f64));
    for (place, (figure, help, divisor)) in FIGURES.into_iter().enumerate() {
        let value = |one: &Subject| Some(one.used?.to_array()[place]? as f64 / divisor);
        text += &family(&name(figure), &format!("{help}, over 10 s"), subjects, value);
    }
    text
}

impl Usage {
    pub fn metrics(&self, record: &Record, node: NodeId) -> String {
        let Some(own) = record.nodes.get(&node) else { return String::new() };
        let (latest, here) = (self.latest(), format!("node_name=\"{}\"", own.name));
        let fresh = latest.is_fresh(Tick::now()).then_some(&latest);
        let members = Vec::from_iter(record.clusters_on(node).filter(|(cluster, _)| !cluster.is_drill()).map(
            |(cluster, member)| Subject {
                labels: format!("cluster=\"{}\",member=\"{}\",{here}", cluster.spec.name, member.name),
                reserved: cluster.reservation_of(member.id),
                used: fresh.and_then(|usage| usage.members.get(&member.id)).map(|used| used.short),
            },
        ));
        let host =
            [Subject { labels: here, reserved: record.reserved_on(node), used: fresh.map(|usage| usage.host.short) }];
        let Reservation { cpu, memory } = latest.capacity.reservable();
        family("pgstead_node_reservable_cpus", "CPUs that members may reserve", &host, |_| Some(cpu.as_f64()))
            + &family("pgstead_node_reservable_memory_bytes", "Memory that members may reserve", &host, |_| {
                Some(memory.0 as f64)
            })
            + &families("node", &host)
            + &families("member", &members)
    }
}
