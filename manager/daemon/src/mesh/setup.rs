//! Calculates the WireGuard peers, addresses, rules and routes that a plan needs on this host. Pure.
//!
//! Packets keep the addresses that they have outside the mesh, and only their route changes. So open connections move into the mesh and out
//! of it, no listener binds again, and client rules see the same hosts.

use super::plan::Plan;
use pgstead_types::NodeId;
use pgstead_types::network::mesh::{INSIDE_CHECK_PORT, OUTSIDE_CHECK_PORT};
use pgstead_types::network::ports::PortRange;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

/// Has a route to each peer whose traffic the mesh carries.
const TRAFFIC_TABLE: u32 = 7481;
/// Has a route to every peer, for relayed packets and for checks.
const PEERS_TABLE: u32 = 7482;
/// The priority of the last rule, which does nothing. Packets that skip to it stay outside the mesh.
const OUTSIDE: u32 = 7489;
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

/// A part of the kernel's routing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Object {
    /// A probe address on the device, in a /24.
    Address(Ipv4Addr),
    Rule(Rule),
    /// Leads one host into the device.
    Route {
        to: Ipv4Addr,
        source: Ipv4Addr,
        table: u32,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rule {
    pub priority: u32,
    pub packets: Packets,
    pub action: Action,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Packets {
    All,
    ArrivingOn(String),
    /// The TCP packets that this host sends, with one of these ports at that end.
    OwnTcp {
        source: Option<Ipv4Addr>,
        end: End,
        ports: PortRange,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    Source,
    Destination,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Nothing,
    /// Goes on at the rule with this priority.
    SkipTo(u32),
    /// Uses this table of routes.
    LookUp(u32),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Setup {
    pub mtu: u16,
    /// By public key.
    pub peers: BTreeMap<String, WireGuardPeer>,
    /// In the order of their creation.
    pub objects: Vec<Object>,
    /// The routes that must not exist.
    pub absent: Vec<Object>,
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
        setup.objects.push(Object::Address(plan.probe_address(node.mesh.number, own)));
    }
    setup.objects.extend(calc_rules(plan, &device, local).into_iter().map(Object::Rule));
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

        let route = |table: u32| Object::Route { to: offer.address, source: local, table };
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
fn calc_rules(plan: &Plan, device: &str, local: Ipv4Addr) -> Vec<Rule> {
    let own_tcp = |priority, source, end, ports, action| Rule {
        priority,
        packets: Packets::OwnTcp { source, end, ports },
        action,
    };
    let one = |port| PortRange { first: port, last: port };
    let mut rules = vec![
        Rule { priority: OUTSIDE, packets: Packets::All, action: Action::Nothing },
        Rule { priority: 7481, packets: Packets::ArrivingOn(device.to_string()), action: Action::LookUp(PEERS_TABLE) },
    ];
    for end in [End::Source, End::Destination] {
        rules.push(own_tcp(7482, None, end, one(OUTSIDE_CHECK_PORT), Action::SkipTo(OUTSIDE)));
        rules.push(own_tcp(7483, Some(local), end, one(INSIDE_CHECK_PORT), Action::LookUp(PEERS_TABLE)));
    }
    let (first, last) = plan.cluster_ports;
    let daemons = plan.nodes.values().map(|node| one(node.daemon_port));
    let all: BTreeSet<PortRange> =
        daemons.chain(plan.more_ports.iter().copied()).chain([PortRange { first, last }]).collect();
    for ports in all {
        // Peers accept no other source than `local`. A socket that connects has no source yet, and gets `local` from the route.
        for (source, end) in
            [(local, End::Source), (local, End::Destination), (Ipv4Addr::UNSPECIFIED, End::Destination)]
        {
            rules.push(own_tcp(7484, Some(source), end, ports, Action::LookUp(TRAFFIC_TABLE)));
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
        let route = |to: u8| Object::Route { to: [10, 0, 0, to].into(), source: [10, 0, 0, 1].into(), table: 7481 };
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
