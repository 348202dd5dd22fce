//! Calculates the WireGuard peers, addresses, rules and routes that a plan needs on this host. Pure.
//!
//! Packets keep the addresses that they have outside the mesh, and only their route changes. So open connections move into the mesh and out
//! of it, no listener binds again, and client rules see the same hosts.

use super::plan::Plan;
use pgstead_types::NodeId;
use pgstead_types::network::mesh::{INSIDE_CHECK_PORT, OUTSIDE_CHECK_PORT};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

/// Has a route to each peer whose traffic the mesh carries.
const TRAFFIC_TABLE: u32 = 7481;
/// Has a route to every peer, for relayed packets and for checks.
const PEERS_TABLE: u32 = 7482;
pub const NFT_TABLE: &str = "table ip pgstead_mesh";

/// How this node sends to one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Steering {
    pub relay: Option<NodeId>,
    pub carries_traffic: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WireGuardPeer {
    pub endpoint: Option<SocketAddr>,
    pub allowed_ips: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Setup {
    pub mtu: u16,
    /// By public key.
    pub peers: BTreeMap<String, WireGuardPeer>,
    /// In the order of their creation: an object of `ip`, such as `route`, and its arguments.
    pub objects: Vec<(&'static str, String)>,
    /// The routes that must not exist.
    pub absent: Vec<(&'static str, String)>,
    /// Input for `nft`, behind a 1:1 NAT.
    pub translation: Option<String>,
}

/// The name differs between nodes, because wireguard-go's sockets are shared by all network namespaces of a machine.
pub fn device_name(node: NodeId) -> String {
    format!("pgstead{}", node.short())
}

/// `local` is the address of this host's listeners. It differs from the address of `host` behind a 1:1 NAT.
pub fn calc_setup(plan: &Plan, me: NodeId, local: Ipv4Addr, steering: &BTreeMap<NodeId, Steering>) -> Setup {
    let (device, own) = (device_name(me), plan.number(me));
    let mut setup = Setup { mtu: plan.mtu, ..Setup::default() };
    for node in plan.nodes.values() {
        setup.objects.push(("address", format!("{}/24 dev {device}", plan.probe_address(node.mesh.number, own))));
    }
    setup.objects.extend(calc_rules(plan, &device, local).into_iter().map(|rule| ("rule", rule)));
    let first_hop = |peer: NodeId| {
        let relay = steering.get(&peer).and_then(|steering| steering.relay);
        relay.filter(|relay| *relay != me && plan.nodes.contains_key(relay)).unwrap_or(peer)
    };
    for (id, peer) in plan.peers(me) {
        let (number, offer) = (peer.mesh.number, &peer.mesh.offer);
        let probes =
            [format!("{}/24", plan.probe_address(number, 0)), format!("{}/32", plan.probe_address(own, number))];
        let hosts = plan.peers(me).filter(|(to, _)| first_hop(*to) == id);
        let hosts = hosts.map(|(_, to)| format!("{}/32", to.mesh.offer.address));
        let allowed_ips = Vec::from_iter(probes.into_iter().chain(hosts)).join(",");
        setup.peers.insert(offer.public_key.clone(), WireGuardPeer { endpoint: offer.endpoint, allowed_ips });

        let route = |table: u32| ("route", format!("{}/32 dev {device} src {local} table {table}", offer.address));
        setup.objects.push(route(PEERS_TABLE));
        match steering.get(&id).is_some_and(|steering| steering.carries_traffic) {
            true => setup.objects.push(route(TRAFFIC_TABLE)),
            false => setup.absent.push(route(TRAFFIC_TABLE)),
        }
    }
    let public = plan.offer_of(me).map(|offer| offer.address).filter(|public| *public != local);
    setup.translation = public.map(|public| translation(&device, public, local));
    setup
}

/// Only pgstead's own TCP ports go through the mesh. SSH between the hosts does not depend on it.
fn calc_rules(plan: &Plan, device: &str, local: Ipv4Addr) -> Vec<String> {
    let own_tcp = "iif lo ipproto 6";
    let mut rules = vec!["pref 7489 nop".to_string(), format!("pref 7481 iif {device} lookup {PEERS_TABLE}")];
    for end in ["sport", "dport"] {
        rules.push(format!("pref 7482 {own_tcp} {end} {OUTSIDE_CHECK_PORT} goto 7489"));
        rules.push(format!("pref 7483 from {local} {own_tcp} {end} {INSIDE_CHECK_PORT} lookup {PEERS_TABLE}"));
    }
    let daemons: BTreeSet<String> = plan.nodes.values().map(|node| node.daemon_port.to_string()).collect();
    let (first, last) = plan.cluster_ports;
    let ranges: BTreeSet<String> =
        plan.more_ports.iter().map(ToString::to_string).chain([format!("{first}-{last}")]).collect();
    for ports in daemons.into_iter().chain(ranges) {
        // Peers accept no other source than `local`. A socket that connects has no source yet, and gets `local` from the route.
        for (source, end) in [(local, "sport"), (local, "dport"), (Ipv4Addr::UNSPECIFIED, "dport")] {
            rules.push(format!("pref 7484 from {source}/32 {own_tcp} {end} {ports} lookup {TRAFFIC_TABLE}"));
        }
    }
    rules
}

/// Does on the mesh's device what the NAT does outside. It keeps no state and runs outside of conntrack, so open connections move too.
fn translation(device: &str, public: Ipv4Addr, local: Ipv4Addr) -> String {
    format!(
        "{NFT_TABLE} {{}}\ndelete {NFT_TABLE}\n{NFT_TABLE} {{\n\
         chain arriving {{ type filter hook prerouting priority -350; iifname \"{device}\" ip daddr {public} ip daddr set {local}; }}\n\
         chain leaving {{ type filter hook postrouting priority 350; oifname \"{device}\" ip saddr {local} ip saddr set {public}; }}\n\
         }}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::plan::testing::{id, plan};

    #[test]
    fn a_relay_takes_the_peers_host_and_leaves_its_probe_addresses() {
        let steering = [(id(3), Steering { relay: Some(id(2)), carries_traffic: true })].into();
        let setup = calc_setup(&plan("abc"), id(1), Ipv4Addr::new(10, 0, 0, 1), &steering);
        assert_eq!(setup.peers["key2"].allowed_ips, "10.77.2.0/24,10.77.1.2/32,10.0.0.2/32,10.0.0.3/32");
        assert_eq!(setup.peers["key3"].allowed_ips, "10.77.3.0/24,10.77.1.3/32");
        let route = |to: u8| ("route", format!("10.0.0.{to}/32 dev pgstead00000001 src 10.0.0.1 table 7481"));
        assert!(setup.objects.contains(&route(3)) && !setup.objects.contains(&route(2)));
        assert_eq!((setup.absent, setup.translation), (vec![route(2)], None));
    }

    #[test]
    fn a_removed_relay_leaves_the_direct_path_and_nat_needs_a_translation() {
        let steering = [(id(2), Steering { relay: Some(id(9)), carries_traffic: true })].into();
        let setup = calc_setup(&plan("ab"), id(1), Ipv4Addr::new(192, 168, 0, 5), &steering);
        assert!(setup.peers["key2"].allowed_ips.ends_with(",10.0.0.2/32"));
        assert!(setup.translation.unwrap().contains("ip daddr 10.0.0.1 ip daddr set 192.168.0.5"));
    }
}
