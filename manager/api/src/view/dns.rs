//! The deployment's domain, and the nodes that answer DNS queries for it.

use super::NodeRef;
use crate::schema::ToSchema;
use pgstead_types::NodeId;
use pgstead_types::network::dns::{DnsSeen, TTL_SECS};
use pgstead_types::record::Record;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DnsView {
    /// `null` while clusters have no names under a domain.
    pub domain: Option<String>,
    /// How long resolvers keep an answer.
    pub ttl_s: u32,
    /// The nodes that have `[dns]` in their `node.toml`, by their last reports. It is `null` without a controller.
    pub servers: Option<Vec<DnsServerView>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DnsServerView {
    pub node: NodeRef,
    pub region: String,
    /// The IP address for resolvers to ask, over UDP and TCP.
    pub address: String,
    pub port: u16,
    /// Why the server does not answer, or not for all hosts.
    pub problem: Option<String>,
}

impl DnsView {
    pub fn new(record: &Record, reported: Option<&BTreeMap<NodeId, DnsSeen>>) -> Self {
        let server = |(id, seen): (&NodeId, &DnsSeen)| {
            let node = record.accepted_nodes().find(|node| node.id == *id)?;
            Some(DnsServerView {
                node: NodeRef { id: *id, name: node.name.clone() },
                region: node.region.clone(),
                address: seen.address.ip().to_string(),
                port: seen.address.port(),
                problem: seen.problem(),
            })
        };
        let servers: Option<Vec<_>> = reported.map(|all| all.iter().filter_map(server).collect());
        let domain = record.network.domain.clone();
        let is_served = servers.as_ref().is_some_and(|servers| !servers.is_empty());
        let warnings = domain.iter().filter(|_| is_served).filter_map(|domain| hidden_host(record, domain)).collect();
        Self { domain, ttl_s: TTL_SECS, servers, warnings }
    }
}

fn hidden_host(record: &Record, domain: &str) -> Option<String> {
    let below = format!(".{domain}");
    let mut nodes = record.directory_of(&[]).nodes.into_values();
    let node = nodes.find(|node| format!(".{}", node.host.to_ascii_lowercase()).ends_with(&below))?;
    Some(format!(
        "{}, the host of {}, lies under {domain}, and pgstead answers only for clusters. A resolver that forwards the domain will not \
         find that host. Choose a domain that has no other names, such as pg.{domain}",
        node.host, node.name
    ))
}
