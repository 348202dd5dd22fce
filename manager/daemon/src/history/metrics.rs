//! The last sample of each of this node's members, in Prometheus' text format. A figure that is unknown has no series.

use super::handle::History;
use pgstead_api::history::figures::{FIGURES, Figure};
use pgstead_types::WallTime;
use std::fmt::Write;

/// Three rounds. An older sample would pass for the present.
const AGE_MS_MAX: i64 = 30_000;

impl History {
    pub fn metrics(&self) -> String {
        let (record, now) = (self.consensus.record(), WallTime::now());
        let memory = self.memory();
        let mut text = String::new();
        for (position, Figure { name, title, .. }) in FIGURES.into_iter().enumerate() {
            let mut lines = String::new();
            for (subject, sample) in memory.latest.values() {
                let Some(value) = sample.values[position].filter(|_| now.0 - sample.at.0 <= AGE_MS_MAX) else {
                    continue;
                };
                let (cluster, member, node) = (&subject.cluster_name, &subject.member_name, &subject.node_name);
                let role = if sample.leads { "leader" } else { "standby" };
                let labels = format!("cluster=\"{cluster}\",member=\"{member}\",node_name=\"{node}\",role=\"{role}\"");
                let _ = writeln!(lines, "pgstead_postgres_{name}{{{labels}}} {value}");
            }
            if !lines.is_empty() {
                let name = format!("pgstead_postgres_{name}");
                let _ = write!(text, "# HELP {name} {title}, at the last sample.\n# TYPE {name} gauge\n{lines}");
            }
        }
        if let Some(node) = record.nodes.get(&self.consensus.node()) {
            let (name, help) = ("pgstead_history_failing", "Whether this node's last write of its history has failed.");
            let line = format!("{name}{{node_name=\"{}\"}} {}", node.name, u8::from(memory.is_failing));
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n{line}");
        }
        text
    }
}
