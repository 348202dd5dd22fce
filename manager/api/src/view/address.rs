//! Shared addresses, and the nodes that hold them.

use super::NodeRef;
use crate::backend::Observations;
use crate::schema::ToSchema;
use pgstead_types::network::addresses::{AddressKind, SharedAddress};
use pgstead_types::record::{NodeRecord, Record};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddressBody {
    /// An IPv4 address, or an IPv6 address for anycast.
    #[schema(value_type = String, example = "192.0.2.10")]
    pub address: IpAddr,
    /// `anycast` or `floating`.
    #[schema(value_type = String, example = "anycast")]
    pub kind: AddressKind,
    /// The DNS names under which clients dial the address. Certificates get them.
    #[serde(default)]
    pub names: Vec<String>,
}

/// An IP address that belongs to the gateways together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressView {
    pub name: String,
    #[schema(value_type = String)]
    pub address: IpAddr,
    /// `anycast` or `floating`.
    #[schema(value_type = String)]
    pub kind: AddressKind,
    pub names: Vec<String>,
    /// The names of the reachable nodes that hold the address. Edges do not report this.
    pub held_by: Vec<String>,
    pub nodes: Vec<AddressNodeView>,
    /// Only in the answer to a change: the nodes whose certificates may still lack the address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A shared address at one node's gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressNodeView {
    pub node: NodeRef,
    /// `held`, `contested`, `ready`, `probing`, `occupied`, `withdrawn`, `other_subnet`, `failed` or `unknown`. States may be added.
    pub state: String,
    pub reason: Option<String>,
    /// The first port that the gateway cannot bind on the address, with the error.
    pub port_error: Option<String>,
}

impl AddressView {
    pub fn new(record: &Record, observed: Option<&Observations>, name: &str, shared: &SharedAddress) -> Self {
        let seen_at = |node: &NodeRecord| observed?.addresses.get(&node.id)?.get(name).cloned();
        let mut nodes: Vec<_> = record.accepted_nodes().map(|node| (node, seen_at(node).unwrap_or_default())).collect();
        nodes.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
        let held_by =
            nodes.iter().filter(|(_, seen)| seen.state.is_held()).map(|(node, _)| node.name.clone()).collect();
        let nodes = nodes.into_iter().map(|(node, seen)| AddressNodeView {
            node: NodeRef { id: node.id, name: node.name.clone() },
            state: seen.state.as_str().to_string(),
            reason: seen.reason,
            port_error: seen.port_error,
        });
        Self {
            name: name.to_string(),
            address: shared.address,
            kind: shared.kind,
            names: shared.names.clone(),
            held_by,
            nodes: nodes.collect(),
            warnings: Vec::new(),
        }
    }
}
