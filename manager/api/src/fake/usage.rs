//! Invented measurements: every host has 32 CPUs and 256 GiB, and a leader is four times as busy as a standby.

use pgstead_types::record::Record;
use pgstead_types::resources::{Averages, Cpus, Figures, MemberUsage, NodeCapacity, NodeUsage};
use pgstead_types::{Bytes, NodeId, Tick};

fn figures(load: u64) -> Figures {
    let unit = [50, 96 << 20, 2, 200 << 10, 400 << 10, 100 << 10, 3, 5, 0, 2, 40];
    Figures::from_array(unit.map(|figure| Some(figure * load)))
}

pub(super) fn invent(record: &Record, node: NodeId) -> NodeUsage {
    let capacity = NodeCapacity::of(Cpus::whole(32), Bytes(256 << 30));
    let host = Averages { short: figures(1), long: figures(1) };
    let mut usage = NodeUsage { capacity, host, every_ms: 60_000, at: Tick::now(), ..NodeUsage::default() };
    for (cluster, member) in record.clusters_on(node) {
        let load = if cluster.leadership.leader() == Some(member.id) { 4 } else { 1 };
        let (short, long) = (figures(2 * load), figures(load));
        usage.host =
            Averages { short: usage.host.short.together_with(short), long: usage.host.long.together_with(long) };
        usage.members.insert(member.id, MemberUsage { short, long, peaks: Vec::new() });
    }
    usage
}
