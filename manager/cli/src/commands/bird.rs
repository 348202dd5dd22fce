//! Writes the configuration with which BIRD 2 announces anycast addresses. Pure.

use crate::args::BirdArgs;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The error is a sentence for the operator.
pub fn configuration(args: &BirdArgs, addresses: &BTreeSet<IpAddr>) -> Result<String, String> {
    let neighbors: BTreeSet<IpAddr> = args.neighbors.iter().copied().collect();
    let lacks_family_in =
        |others: &BTreeSet<IpAddr>, one: IpAddr| others.iter().all(|other| channel(*other) != channel(one));
    if let Some(address) = addresses.iter().find(|address| lacks_family_in(&neighbors, **address)) {
        return Err(format!("no neighbor has the IP version of {address}; add a --neighbor of that version"));
    }
    if let Some(neighbor) = neighbors.iter().find(|neighbor| lacks_family_in(addresses, **neighbor)) {
        return Err(format!("no address has the IP version of the neighbor {neighbor}; leave that neighbor out"));
    }
    let mut parts = vec![format!(
        "# BIRD 2 announces {} while this host's pgstead gateway is healthy.\nlog syslog all;",
        args.names.join(" and ")
    )];
    parts.extend(args.router_id.map(|id| format!("router id {id};")));
    parts.push("protocol device {}".to_string());
    parts.push(direct(addresses));
    if !args.no_bfd {
        parts.push("protocol bfd {\n  interface \"*\" { interval 300 ms; multiplier 3; };\n}".to_string());
    }
    parts.extend(neighbors.iter().zip(1..).map(|(neighbor, number)| session(args, *neighbor, number)));
    Ok(parts.join("\n\n"))
}

fn channel(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ipv4" } else { "ipv6" }
}

/// Learns the shared addresses from `lo`, and none of its other addresses.
fn direct(addresses: &BTreeSet<IpAddr>) -> String {
    let mut lines = vec!["protocol direct pgstead {".to_string(), "  interface \"lo\";".to_string()];
    for (name, length) in [("ipv4", 32), ("ipv6", 128)] {
        let own = addresses.iter().filter(|address| channel(**address) == name);
        let prefixes: Vec<String> = own.map(|address| format!("{address}/{length}")).collect();
        if !prefixes.is_empty() {
            lines.push(format!("  {name} {{ import where net ~ [ {} ]; }};", prefixes.join(", ")));
        }
    }
    lines.join("\n") + "\n}"
}

/// BIRD's defaults wait for minutes after an error, and keep a silent host for 240 s.
fn session(args: &BirdArgs, neighbor: IpAddr, number: usize) -> String {
    let (BirdArgs { own_as, peer_as, .. }, channel) = (args, channel(neighbor));
    let liveness = if args.no_bfd { "hold time 9" } else { "bfd on" };
    format!(
        "protocol bgp pgstead_router_{number} {{
  local as {own_as};
  neighbor {neighbor} as {peer_as};
  direct;
  {liveness};
  connect delay time 1;
  connect retry time 5;
  error wait time 1, 10;
  {channel} {{ import none; export where proto = \"pgstead\"; next hop self; }};
}}"
    )
}
