//! The part of the routes that tells a gateway about the other hosts, and about the lines to them.

use crate::ids::NodeId;
use crate::network::directory::{Directory, DirectoryNode};
use crate::network::lines::Lines;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A daemon of an older build sends none of this. The gateway then knows no distances, and has none of the network features.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteNetwork {
    /// The gateway's own node or edge.
    pub here: NodeId,
    /// The host name or IP address that the gateway listens on.
    pub listen_host: String,
    pub directory: Directory,
    pub lines: Lines,
    /// Where the gateway answers DNS queries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns_listen: Option<SocketAddr>,
}

impl RouteNetwork {
    pub fn own_node(&self) -> Option<&DirectoryNode> {
        self.directory.nodes.get(&self.here)
    }

    pub fn client_address(&self) -> Option<IpAddr> {
        self.own_node()?.client_address
    }

    /// The gateway's own listen address for a port, as `host:port`.
    pub fn listen_address(&self, port: u16) -> String {
        let host = &self.listen_host;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The hosts on which every TCP service listens: the gateway's own, then the shared addresses.
    pub fn listen_hosts(&self) -> Vec<String> {
        let own = Some(self.listen_host.clone()).filter(|host| !host.is_empty());
        own.into_iter().chain(self.shared_hosts().map(|address| address.to_string())).collect()
    }

    /// The shared addresses, and the node's address for clients, if they need sockets of their own. A wildcard in `listen_host` covers the others.
    pub fn shared_hosts(&self) -> impl Iterator<Item = IpAddr> {
        let own = self.listen_host.parse::<IpAddr>().ok();
        let is_covered = move |address: &IpAddr| {
            own.is_some_and(|own| own == *address || own.is_unspecified() && (own.is_ipv6() || address.is_ipv4()))
        };
        let all = self.directory.settings.addresses.values().map(|shared| shared.address);
        all.chain(self.client_address()).filter(move |address| !is_covered(address))
    }

    /// The listen address `host:port` as a socket address, if its host is one of [`Self::shared_hosts`].
    pub fn on_shared_host(&self, address: &str) -> Option<SocketAddr> {
        address.parse().ok().filter(|address: &SocketAddr| self.shared_hosts().any(|host| host == address.ip()))
    }

    /// The round trip to a node, or else to its region. `None` if neither is measured.
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        if node == self.here {
            return Some(Duration::ZERO);
        }
        let to_region =
            || self.lines.between_regions(&self.own_node()?.region, &self.directory.nodes.get(&node)?.region);
        self.lines.round_trip(node).or_else(to_region)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::addresses::{AddressKind, SharedAddress};

    #[test]
    fn a_wildcard_covers_the_shared_addresses_that_it_accepts() {
        let hosts = |listen_host: &str| {
            let mut network = RouteNetwork { listen_host: listen_host.into(), ..RouteNetwork::default() };
            for (name, address) in [("four", "192.0.2.10"), ("six", "2001:db8::10")] {
                let shared =
                    SharedAddress { address: address.parse().unwrap(), kind: AddressKind::Anycast, names: Vec::new() };
                network.directory.settings.addresses.insert(name.into(), shared);
            }
            network.listen_hosts()
        };
        assert_eq!(hosts("db1"), ["db1", "192.0.2.10", "2001:db8::10"]);
        assert_eq!(hosts("0.0.0.0"), ["0.0.0.0", "2001:db8::10"]);
        assert_eq!(hosts("::"), ["::"]);
    }
}
