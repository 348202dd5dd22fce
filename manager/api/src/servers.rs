//! Lists some nodes in a header of every answer, so that a client that knew one node can find others when that node is gone.

pub use crate::authority::authority;

use crate::app::App;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{HeaderMap, HeaderName, HeaderValue};
use pgstead_types::NodeId;
use pgstead_types::record::{NodeRecord, Record};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Their URLs, with commas between them.
const HEADER: HeaderName = HeaderName::from_static("pgstead-servers");
/// The id and the name of the node behind each of those URLs, as `id=name` in the same order.
const NODES_HEADER: HeaderName = HeaderName::from_static("pgstead-server-nodes");
/// Enough to outlive any failure that the deployment outlives.
const SERVERS_MAX: usize = 8;

/// A server, and the node behind it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedNode {
    pub id: NodeId,
    pub name: String,
    pub url: String,
}

/// URLs of at most eight keepers, of as many zones as there are.
pub fn servers_of(record: &Record) -> Vec<String> {
    chosen_nodes(record).into_iter().map(url_of).collect()
}

fn url_of(node: &NodeRecord) -> String {
    format!("https://{}", authority(&node.host, node.port))
}

fn chosen_nodes(record: &Record) -> Vec<&NodeRecord> {
    let mut of_zone = BTreeMap::new();
    let mut nodes: Vec<(usize, &NodeRecord)> = Vec::new();
    for node in record.keeper_nodes() {
        let before: &mut usize = of_zone.entry((&node.region, &node.zone)).or_default();
        if *before < SERVERS_MAX {
            nodes.push((*before, node));
        }
        *before += 1;
    }
    nodes.sort_by_key(|(before, node)| (*before, node.id));
    nodes.into_iter().take(SERVERS_MAX).map(|(_, node)| node).collect()
}

/// Names them in every answer, together with the CAs that prove them.
pub async fn name(State(backend): State<App>, request: Request, next: Next) -> Response {
    let mut answer = next.run(request).await;
    let record = backend.record();
    // A host's name that is no text for a header is none that a client could ask.
    if let Ok(servers) = HeaderValue::try_from(servers_of(&record).join(",")) {
        answer.headers_mut().insert(HEADER, servers);
    }
    crate::ca_bundle::add_header(&backend.record(), answer.headers_mut());
    let nodes: Vec<String> = chosen_nodes(&record).iter().map(|node| format!("{}={}", node.id, node.name)).collect();
    if let Ok(nodes) = HeaderValue::try_from(nodes.join(",")) {
        answer.headers_mut().insert(NODES_HEADER, nodes);
    }
    answer
}

/// The servers that an answer's header lists.
pub fn named_in(headers: &HeaderMap) -> Vec<String> {
    let servers = headers.get(HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    servers.split(',').filter(|server| !server.is_empty()).take(SERVERS_MAX).map(str::to_string).collect()
}

/// The servers that an answer lists, with their nodes. An older version names no nodes.
pub fn nodes_named_in(headers: &HeaderMap) -> Vec<NamedNode> {
    let nodes = headers.get(NODES_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let named = |(node, url): (&str, String)| {
        let (id, name) = node.split_once('=')?;
        Some(NamedNode { id: id.parse().ok()?, name: name.to_string(), url })
    };
    nodes.split(',').zip(named_in(headers)).filter_map(named).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Backend;
    use crate::fake::{Fake, node};

    #[test]
    fn every_zone_is_among_them_however_many_nodes_another_has() {
        let mut record = (*Fake::new(1).record()).clone();
        let one = record.nodes[&node(1)].clone();
        record.nodes.clear();
        for n in 1..=12 {
            let zone = if n == 12 { "b" } else { "a" }.to_string();
            let host = if n == 12 { "fd00::12".to_string() } else { format!("10.0.0.{n}") };
            record.nodes.insert(node(n), NodeRecord { id: node(n), host, port: 7480, zone, ..one.clone() });
        }
        let servers = servers_of(&record);
        assert_eq!(servers.len(), SERVERS_MAX);
        assert_eq!(servers[..3], ["https://10.0.0.1:7480", "https://[fd00::12]:7480", "https://10.0.0.2:7480"]);
    }
}
