//! Writes the nftables rules that limit where each cluster's user may connect to. Pure.
//!
//! The rules judge the first packet of a TCP connection, and every other packet that is not TCP. So they need no connection tracking,
//! which would cost time in all traffic of the host.

use pgstead_types::spec::clients::Network;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// An admitted packet gets this priority. A tunnel such as VXLAN wraps it into a UDP packet that still belongs to the user, and passes the
/// filter again. The priority survives that, and only root can give a socket a priority above 6.
const ADMITTED: &str = "7067:0";

/// The networks that each uid may reach, with a port or on all ports.
pub type Allowed = BTreeMap<u32, BTreeSet<(Network, Option<u16>)>>;

/// The script replaces the table in one transaction. Without users, it only removes the table.
///
/// The kernel's WireGuard resets the priority when it wraps a packet, and keeps the user. Its packets are known by their source port, which
/// no user can bind while the device holds it.
pub fn render(table: &str, allowed: &Allowed, wireguard_ports: &BTreeSet<u16>) -> String {
    let mut text = format!("add table inet {table}\ndelete table inet {table}\n");
    if allowed.is_empty() {
        return text;
    }
    text += &format!("table inet {table} {{\nchain admit {{\nmeta priority set {ADMITTED} accept\n}}\n");
    for (uid, destinations) in allowed {
        text += &format!(
            "chain user_{uid} {{\ntcp flags & (syn | ack) != syn goto admit\nmeta priority {ADMITTED} accept\n"
        );
        for port in wireguard_ports {
            text += &format!("udp sport {port} goto admit\n");
        }
        for (network, port) in destinations {
            let family = if network.is_ipv4() { "ip" } else { "ip6" };
            let port = port.map(|port| format!(" meta l4proto {{ tcp, udp }} th dport {port}")).unwrap_or_default();
            text += &format!("{family} daddr {network}{port} goto admit\n");
        }
        text += "meta l4proto tcp reject with tcp reset\nreject\n}\n";
    }
    let users = Vec::from_iter(allowed.keys().map(|uid| format!("{uid} : goto user_{uid}"))).join(", ");
    text + &format!("chain output {{\ntype filter hook output priority filter\nmeta skuid vmap {{ {users} }}\n}}\n}}\n")
}

/// A script for `nft --check` with every kind of rule that [`render`] writes. Some kinds need a kernel module of their own.
pub fn render_trial(uid: u32) -> String {
    let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
    render("pgstead_check", &[(uid, loopback.map(|address| (address.into(), Some(1))).into())].into(), &[1].into())
}
