//! The findings after a lock-out: the secrets that are still exposed, and the locked-out nodes that still have members.

use pgstead_types::record::Record;
use pgstead_types::{ClusterId, Finding, FindingCode, NodeId, WallTime};
use std::collections::BTreeMap;

/// The most findings for one cluster, and for the deployment. A cluster can have a thousand passwords.
const SHOWN_MAX: usize = 20;

/// The deployment's own entries appear on the `controller`'s node, because every finding belongs to a node or a cluster.
pub fn findings(record: &Record, controller: NodeId, now: WallTime) -> Vec<Finding> {
    let exposed = |cluster: Option<ClusterId>, text: String| match cluster {
        Some(cluster) => Finding::warning(FindingCode::SecretExposed, text).on_cluster(cluster),
        None => Finding::warning(FindingCode::SecretExposed, text).on_node(controller),
    };
    let (mut findings, mut counts) = (Vec::new(), BTreeMap::<Option<ClusterId>, usize>::new());
    for entry in record.exposed(now) {
        let count = counts.entry(entry.cluster).or_default();
        *count += 1;
        if *count <= SHOWN_MAX {
            findings.push(exposed(entry.cluster, format!("{}; {}", entry.what, entry.remedy)));
        }
    }
    for (cluster, count) in counts.into_iter().filter(|(_, count)| *count > SHOWN_MAX) {
        findings.push(exposed(cluster, format!("{} more entries; run `pgstead exposure list`", count - SHOWN_MAX)));
    }
    for node in record.nodes.values().filter(|node| record.is_locked_out(node.id)) {
        let text = format!(
            "{} is locked out. It leaves the list of nodes when its members are replaced, or their clusters are deleted; \
             members left: {}",
            node.name,
            record.clusters_on(node.id).count()
        );
        findings.push(Finding::warning(FindingCode::NodeLockedOut, text).on_node(node.id));
    }
    findings
}
