//! The other end of the connection on which a request arrived, and the address of the client that first sent it.

use http::{HeaderMap, HeaderName};
use pgstead_types::NodeId;
use pgstead_types::record::Record;
use std::net::IpAddr;

/// Marks a forwarded request. The receiving node answers or refuses it, and never forwards it again.
/// The value is the forwarding node's id, a space, and the client's address. Older builds send only the id.
pub const FORWARDED: HeaderName = HeaderName::from_static("pgstead-forwarded");

/// The server adds this extension to each request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    pub address: Option<IpAddr>,
    /// The node whose certificate the client presented, if any.
    pub node: Option<NodeId>,
}

/// The address from which a request reached its first node. A request has this extension if the address is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientAddress(pub IpAddr);

/// Marks a request that the console makes in the same process, for a page that has already counted toward the token's rate limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FromConsole;

impl Origin {
    /// Any client can send the header with a forwarded address, so it counts only on a connection from one of the deployment's nodes.
    pub(crate) fn client_address(&self, headers: &HeaderMap, record: &Record) -> Option<ClientAddress> {
        let is_node = |node: NodeId| record.nodes.contains_key(&node) && !record.removed_nodes.contains(&node);
        let vouched = headers.get(FORWARDED).filter(|_| self.node.is_some_and(is_node));
        let forwarded = vouched.and_then(|value| value.to_str().ok()?.split_once(' ')?.1.parse().ok());
        forwarded.or(self.address).map(ClientAddress)
    }
}
