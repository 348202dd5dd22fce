//! Checks a node's address: that it does not resolve to loopback, and that no other node uses it.

use super::peers::{PeerAddress, Peers};
use futures::future::{join, join_all};
use pgstead_types::NodeId;
use pgstead_types::record::Record;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::net::ToSocketAddrs;
use std::time::Duration;

/// The time limit for a DNS lookup, so that an unreachable name server cannot block a request.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Resolves a host name with a blocking call, for code that is not async. The result is empty if the lookup fails.
pub fn resolve_blocking(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().map(|all| all.map(|at| at.ip()).collect()).unwrap_or_default()
}

/// Resolves a host name on this host. The result is empty if the lookup fails or times out.
pub async fn resolve(host: &str) -> Vec<IpAddr> {
    let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
    found.ok().and_then(Result::ok).map(|all| all.map(|at| at.ip()).collect()).unwrap_or_default()
}

/// Explains why other hosts cannot reach a node at this address, or returns `None` if they may. A loopback address is accepted if the other
/// nodes use loopback too: all then run on one machine, each with its own address.
pub fn loopback_refusal(host: &str, leads_to: &[IpAddr], others_on_loopback: bool) -> Option<String> {
    let is_here = !leads_to.is_empty() && leads_to.iter().all(|address| address.to_canonical().is_loopback());
    let why = if host.eq_ignore_ascii_case("localhost") {
        "means this host itself on every host".to_string()
    } else if is_here && !others_on_loopback {
        format!("resolves to {}, a loopback address (check /etc/hosts)", leads_to[0])
    } else {
        return None;
    };
    Some(format!(
        "host = {host:?} {why}; expected the name or address by which the other nodes reach this one: set `host` in node.toml"
    ))
}

/// Returns an error message if another node answers at this address. A new node may take over the address of a node that is down.
pub async fn taken_by(
    me: NodeId,
    peers: &Peers,
    record: &Record,
    node: NodeId,
    host: &str,
    port: u16,
) -> Option<String> {
    if record.nodes.get(&node).is_some_and(|held| held.host == host && held.port == port) {
        return None;
    }
    let others: Vec<_> = record.accepted_nodes().filter(|other| other.id != node && other.port == port).collect();
    let (leads_to, lead_to) = join(resolve(host), join_all(others.iter().map(|other| resolve(&other.host)))).await;
    for (other, addresses) in others.into_iter().zip(lead_to) {
        let same = other.host == host || addresses.iter().any(|address| leads_to.contains(address));
        let at = PeerAddress::from(other);
        if same && (other.id == me || peers.present(&at) == at && peers.answers(&at).await) {
            return Some(format!(
                "{host}:{port} is the address of node {}, which answers there; set `host` in node.toml to this \
                 host's own address",
                other.name
            ));
        }
    }
    None
}

/// Whether the host name resolves only to loopback addresses.
pub async fn is_loopback(host: &str) -> bool {
    let leads_to = resolve(host).await;
    !leads_to.is_empty() && leads_to.iter().all(|address| address.to_canonical().is_loopback())
}

/// The response to a node that has announced its address.
#[derive(Debug, Serialize, Deserialize)]
pub struct Greeted {
    pub recorded: bool,
    /// The controller's address, if the answering node is not the controller and so cannot record the announcement.
    pub controller: Option<PeerAddress>,
}
