//! The other end of the connection on which a request arrived, and the address of the client that first sent it.

use http::{HeaderMap, HeaderName};
use pgstead_types::NodeId;
use pgstead_types::record::Record;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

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

/// Lets a waiting request act on its connection. The server adds this extension to each request, and obeys the two signals.
#[derive(Clone, Debug)]
pub struct ClientLink {
    /// Turns true when the daemon stops.
    pub stopping: Option<watch::Receiver<bool>>,
    /// Closes the connection when its open requests have been answered.
    pub close_when_idle: Arc<Notify>,
    /// Closes the connection at once.
    pub hang_up: Arc<Notify>,
    /// How long the client may leave a stream unread.
    pub stall_limit: Duration,
}

impl Default for ClientLink {
    fn default() -> Self {
        let stall_limit = Duration::from_secs(30);
        Self { stopping: None, close_when_idle: Arc::default(), hang_up: Arc::default(), stall_limit }
    }
}

impl ClientLink {
    pub fn new(stopping: watch::Receiver<bool>) -> Self {
        Self { stopping: Some(stopping), ..Self::default() }
    }

    /// Returns when the daemon stops.
    pub(crate) async fn stopped(&self) {
        let Some(mut stopping) = self.stopping.clone() else { return std::future::pending().await };
        // An error means that the daemon has dropped the sender, and so has stopped too.
        let _stopped = stopping.wait_for(|stopping| *stopping).await.is_ok();
    }
}

impl Origin {
    /// Any client can send the header with a forwarded address, so it counts only on a connection from one of the deployment's nodes.
    pub(crate) fn client_address(&self, headers: &HeaderMap, record: &Record) -> Option<ClientAddress> {
        let is_node = |node: NodeId| record.nodes.contains_key(&node) && !record.removed_nodes.contains(&node);
        let vouched = headers.get(FORWARDED).filter(|_| self.node.is_some_and(is_node));
        let forwarded = vouched.and_then(|value| value.to_str().ok()?.split_once(' ')?.1.parse().ok());
        forwarded.or(self.address).map(ClientAddress)
    }
}
