//! The metrics that name nodes as people do. The older ones label a node with its id, and `pgstead_node_info` joins the two.

use pgstead_api::view::World;
use pgstead_types::{NodeId, Severity};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Only the controller has series for pools and findings.
pub fn render(world: &World<'_>) -> String {
    let nodes = &world.record.nodes;
    let name_of = |node: Option<NodeId>| node.and_then(|node| nodes.get(&node)).map_or("", |node| node.name.as_str());
    let (mut info, mut sizes, mut findings) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    // With every node's line on every node, a large deployment would have their number squared.
    for node in nodes.values().filter(|node| world.observed.is_some() || node.id == world.answering) {
        let place = format!("region=\"{}\",zone=\"{}\"", node.region, node.zone);
        info.insert(format!("node=\"{}\",node_name=\"{}\",{place}", node.id, node.name), 1_u64);
    }
    for (node, storage) in world.observed.iter().flat_map(|observed| &observed.storage) {
        for pool in storage.pools() {
            let labels = format!("node=\"{node}\",node_name=\"{}\",pool=\"{}\"", name_of(Some(*node)), pool.name);
            sizes.insert(labels, pool.total.0);
        }
    }
    let all = world.observed.iter().flat_map(|observed| &observed.findings);
    for finding in all.filter(|finding| finding.cluster.is_none() && finding.member.is_none()) {
        let severity = match finding.severity {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Error => "error",
        };
        let labels =
            format!("node_name=\"{}\",code=\"{}\",severity=\"{severity}\"", name_of(finding.node), finding.code);
        *findings.entry(labels).or_insert(0_u64) += 1;
    }
    let mut text = String::new();
    for (name, help, lines) in [
        ("pgstead_node_info", "A node's id, name and location; always 1.", info),
        ("pgstead_pool_size_bytes", "Size of the node's pool.", sizes),
        ("pgstead_node_finding", "Findings about a node, or without node_name about the deployment.", findings),
    ] {
        if !lines.is_empty() {
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
        }
        for (labels, value) in lines {
            let _ = writeln!(text, "{name}{{{labels}}} {value}");
        }
    }
    text
}
