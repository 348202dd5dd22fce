//! The WireGuard mesh between the nodes: its settings in the record, and what a node knows of its tunnels.

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;

pub const NETWORK_DEFAULT: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 0);
/// Leaves room for WireGuard's headers on nearly every line.
pub const MTU_DEFAULT: u16 = 1280;
/// From the least that IPv4 hosts must accept, to a jumbo frame without WireGuard's headers.
pub const MTU_RANGE: RangeInclusive<u16> = 576..=8920;
/// Each node sends up to 40 probes a second to each other node. Workers that share no cluster send each other none.
pub const NODES_MAX: u8 = 32;
/// The source port of TCP connections that test the way outside the mesh. Neither end routes them through the mesh.
pub const OUTSIDE_CHECK_PORT: u16 = 7478;
/// The source port of TCP connections that test the way through the mesh. Both ends always route them through it.
pub const INSIDE_CHECK_PORT: u16 = 7479;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MeshSettings {
    /// The first address of the /16 network that the probes use.
    pub network: Ipv4Addr,
    pub mtu: u16,
    /// Whether the first change-over is complete. A node that comes later does not wait for its turn.
    pub is_on: bool,
    /// It may still list nodes that were removed or locked out.
    pub nodes: BTreeMap<NodeId, MeshNode>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MeshNode {
    /// From 1 to [`NODES_MAX`]. It is part of the node's addresses in the mesh's network.
    pub number: u8,
    /// Two nodes send their traffic through the mesh when both have changed over, and their tunnel is proven.
    pub has_changed_over: bool,
    pub offer: MeshOffer,
}

/// What other nodes need to open a tunnel to a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MeshOffer {
    /// In base64, as `wg` prints it.
    pub public_key: String,
    /// The address of the node's `host`.
    pub address: Ipv4Addr,
    /// `None` behind NAT.
    pub endpoint: Option<SocketAddr>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MeshChange {
    /// Begins the mesh, or changes its MTU. `None` keeps the present value, or takes the default.
    Enable {
        network: Option<Ipv4Addr>,
        mtu: Option<u16>,
    },
    Disable,
    /// Adds a node, or replaces its offer. `None` takes the node out of the mesh.
    Offer {
        node: NodeId,
        offer: Option<MeshOffer>,
    },
    ChangeOver {
        node: NodeId,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateAsked {
    AsSeen,
    /// Also test the way to each peer outside the mesh.
    WithOutside,
}

/// What a node knows of its tunnels now.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MeshState {
    /// Why the node cannot take part, such as a missing program.
    pub trouble: Option<String>,
    pub has_endpoint: bool,
    pub tunnels: BTreeMap<NodeId, Tunnel>,
    /// The peers whose daemon this node cannot reach outside the mesh. It is empty unless that was asked for.
    pub unreachable_outside: BTreeSet<NodeId>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Tunnel {
    /// The node that passes the packets on. `None` on the direct path.
    pub relay: Option<NodeId>,
    /// The health of the path in use.
    pub health: PathHealth,
    /// Whether probes of full size and a TCP connection get through.
    pub is_proven: bool,
    /// Whether this node sends its traffic for the peer through the mesh.
    pub carries_traffic: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PathHealth {
    /// Probes are missing in at least one direction.
    #[default]
    Silent,
    /// Small probes get through, and those of the MTU's size do not.
    DropsLargePackets,
    Healthy,
}

impl MeshOffer {
    /// Other nodes pass these values to `wg` and `ip`.
    pub fn check(&self) -> Result<(), String> {
        let is_base64 = |key: &str| key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte));
        if !self.public_key.strip_suffix('=').is_some_and(|key| key.len() == 43 && is_base64(key)) {
            return Err("the public key is not one of WireGuard; expected 32 bytes in base64".to_string());
        }
        let address = self.address;
        if address.is_loopback() || address.is_unspecified() || address.is_multicast() || address.is_broadcast() {
            return Err(format!(
                "`host` is {address}; the mesh needs an address by which other hosts can know this one"
            ));
        }
        self.endpoint.map_or(Ok(()), check_endpoint)
    }
}

pub fn check_endpoint(endpoint: SocketAddr) -> Result<(), String> {
    let address = endpoint.ip();
    if endpoint.port() == 0 || address.is_unspecified() || address.is_multicast() || address.is_loopback() {
        return Err(format!(
            "other hosts cannot send to the endpoint {endpoint}; expected one such as 203.0.113.7:7481"
        ));
    }
    Ok(())
}

/// Parses a network such as `10.77.0.0/16`.
pub fn parse_network(text: &str) -> Result<Ipv4Addr, String> {
    let network = text.strip_suffix("/16").and_then(|address| address.parse::<Ipv4Addr>().ok());
    let is_usable = |network: &Ipv4Addr| match network.octets() {
        [100, 64..=127, 0, 0] | [198, 18..=19, 0, 0] => true,
        [_, _, 0, 0] => network.is_private(),
        _ => false,
    };
    network.filter(is_usable).ok_or_else(|| {
        "expected a private IPv4 network of size /16 that no host uses, such as 10.77.0.0/16".to_string()
    })
}

pub fn is_in_network(network: Ipv4Addr, address: Ipv4Addr) -> bool {
    network.octets()[..2] == address.octets()[..2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_private_network_of_the_right_size_is_accepted() {
        assert_eq!(parse_network("10.77.0.0/16"), Ok(NETWORK_DEFAULT));
        assert!(parse_network("100.100.0.0/16").is_ok());
        for bad in ["", "/16", "10.77.0.0", "10.77.0.0/24", "10.77.1.0/16", "8.8.0.0/16", "127.0.0.0/16", "fd00::/16"] {
            assert!(parse_network(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn an_offer_cannot_carry_other_arguments_for_wg() {
        let good =
            MeshOffer { public_key: format!("{}=", "A".repeat(43)), address: [10, 1, 0, 1].into(), endpoint: None };
        assert_eq!(good.check(), Ok(()));
        for key in [String::new(), "remove".to_string(), format!("{} x=", "A".repeat(41))] {
            assert!(MeshOffer { public_key: key, ..good.clone() }.check().is_err());
        }
        assert!(MeshOffer { address: Ipv4Addr::LOCALHOST, ..good.clone() }.check().is_err());
        assert!(MeshOffer { endpoint: "0.0.0.0:7481".parse().ok(), ..good }.check().is_err());
    }
}
