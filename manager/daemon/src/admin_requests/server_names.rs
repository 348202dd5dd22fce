//! Keeps the server names of clusters apart from the hosts of nodes.

use pgstead_api::backend::Rejected;
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::spec::ClusterSpec;

pub fn node_at<'a>(record: &'a Record, name: &str) -> Option<&'a NodeRecord> {
    record.nodes.values().find(|node| node.host.eq_ignore_ascii_case(name))
}

/// Refuses a node's host as a server name. The user's certificate would replace the one that saved strings expect under that name.
pub fn check(record: &Record, spec: &ClusterSpec) -> Result<(), Rejected> {
    match spec.tls.names.iter().find_map(|name| node_at(record, name)) {
        Some(node) => Err(Rejected::Invalid {
            why: format!(
                "tls.names: {} is the host of node {}, and its certificate names it already; expected a name of its own \
             for the cluster, such as db.example.com",
                node.host, node.name
            ),
        }),
        None => Ok(()),
    }
}
