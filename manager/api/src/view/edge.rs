//! An edge as the API shows it.

use super::{FindingView, World};
use crate::schema::ToSchema;
use pgstead_types::network::edges::{EdgeRecord, EdgeSeen};
use pgstead_types::{Finding, FindingCode, NodeId};
use serde::{Deserialize, Serialize};

/// An edge pings twice a second. It counts as unreachable after this silence.
const SILENT_MS: u64 = 5_000;
/// The most findings of an edge's own that are shown.
const FINDINGS_MAX: usize = 8;
const CHARS_MAX: usize = 500;

/// A host that runs only a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EdgeView {
    #[schema(value_type = String, format = "uuid")]
    pub id: NodeId,
    pub name: String,
    pub host: String,
    /// The port of its health checks and metrics.
    pub port: u16,
    pub region: String,
    pub joined_at: String,
    /// The names of the clusters that allow edges.
    pub clusters: Vec<String>,
    /// Whether the answering node hears its pings. That node is the controller, if there is one.
    pub reachable: bool,
    /// Time since its last ping; `null` if there was none since the answering daemon started.
    pub silent_ms: Option<u64>,
    /// The version of its daemon at that ping.
    pub version: Option<String>,
    /// The revision of the record from which its routes were made, at that ping.
    pub revision: Option<u64>,
    pub findings: Vec<FindingView>,
}

impl EdgeView {
    pub fn new(world: &World<'_>, id: NodeId, edge: &EdgeRecord, seen: Option<&EdgeSeen>) -> Self {
        let served =
            world.record.clusters.values().filter(|cluster| cluster.is_in_service() && cluster.spec.gateway.edges);
        let heard = seen.filter(|seen| seen.silent_ms < SILENT_MS);
        Self {
            id,
            name: edge.name.clone(),
            host: edge.host.clone(),
            port: edge.port,
            region: edge.region.clone(),
            joined_at: edge.joined_at.to_string(),
            clusters: served.map(|cluster| cluster.spec.name.clone()).collect(),
            reachable: heard.is_some(),
            silent_ms: seen.map(|seen| seen.silent_ms),
            version: seen.map(|seen| bounded(&seen.status.version)),
            revision: seen.map(|seen| seen.status.revision),
            findings: findings(world, id, edge, seen).iter().map(|finding| FindingView::new(world, finding)).collect(),
        }
    }
}

pub(super) fn findings(world: &World<'_>, id: NodeId, edge: &EdgeRecord, seen: Option<&EdgeSeen>) -> Vec<Finding> {
    match seen.filter(|seen| seen.silent_ms < SILENT_MS) {
        // An edge is not trusted, so it speaks only of itself, and not at any length.
        Some(seen) => {
            seen.status.findings.iter().take(FINDINGS_MAX).map(|found| own_finding(found).on_node(id)).collect()
        }
        None => vec![silent(world, edge).on_node(id)],
    }
}

fn bounded(text: &str) -> String {
    text.chars().take(CHARS_MAX).collect()
}

/// A copy of a finding that the edge's daemon has made.
fn own_finding(finding: &Finding) -> Finding {
    let (code, message) = (bounded(finding.code.as_str()).as_str().into(), bounded(&finding.message));
    Finding::new(finding.severity, code, message)
}

fn silent(world: &World<'_>, edge: &EdgeRecord) -> Finding {
    let (name, node) = (&edge.name, world.node_ref(world.answering).name);
    let text = format!(
        "node {node} hears no ping from edge {name}. The edge still serves if it reaches another node. Check its daemon, and that \
         it can dial the nodes' ports. If it is gone for good, run `pgstead node remove {name}`"
    );
    Finding::warning(FindingCode::EdgeSilent, text)
}
