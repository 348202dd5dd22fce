//! Checks a node's address: where its name leads, and whether another node has it.

use super::peers::{PeerAddress, Peers};
use futures::future::{join, join_all};
use pgstead_types::NodeId;
use pgstead_types::record::Record;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::net::ToSocketAddrs;
use std::time::Duration;

/// A name server that is gone must not hold up who asks.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The same where nothing can be awaited.
pub fn resolve_here(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().map(|all| all.map(|at| at.ip()).collect()).unwrap_or_default()
}

/// Where a host name leads from here; empty if nowhere, or if nobody says so in time.
pub async fn resolve(host: &str) -> Vec<IpAddr> {
    let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host, 0))).await;
    found.ok().and_then(Result::ok).map(|all| all.map(|at| at.ip()).collect()).unwrap_or_default()
}

/// Why other hosts cannot reach a node at this address; `None` if they may. A deployment whose other nodes are on loopback too is on one
/// machine, where each has an address of its own.
pub fn only_here(host: &str, leads_to: &[IpAddr], others_on_loopback: bool) -> Option<String> {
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

/// Another node that answers at this address, in a sentence. One that is gone may be replaced under its address.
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
    let others: Vec<_> = record.nodes.values().filter(|other| other.id != node && other.port == port).collect();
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

/// Whether every address of a host is for that host alone.
pub async fn is_loopback(host: &str) -> bool {
    let leads_to = resolve(host).await;
    !leads_to.is_empty() && leads_to.iter().all(|address| address.to_canonical().is_loopback())
}

/// What becomes of a node's word about where it is.
#[derive(Debug, Serialize, Deserialize)]
pub struct Greeted {
    pub recorded: bool,
    /// Who can record it, where this node cannot.
    pub controller: Option<PeerAddress>,
}
