//! The other end of the connection on which a request arrived. The audit records its address.

use pgstead_types::NodeId;
use std::net::IpAddr;

/// The server adds this extension to each request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    pub address: Option<IpAddr>,
    /// The node whose certificate the client presented, if any.
    pub node: Option<NodeId>,
}
