//! Decides whether this gateway should hold a shared address. It withdraws only if another node would serve the clients better. A failover
//! or a lost quorum alone is no reason, because all nodes would withdraw together. Pure.

use pgstead_types::network::directory::DirectoryNode;
use pgstead_types::network::lines::{LineState, Lines, PeerLine};
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::{NodeId, Tick};
use sha2::{Digest, Sha256};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// A line that is down for less than this moves no address.
const CUT_OFF_PATIENCE: Duration = Duration::from_secs(2);
/// Every return of an anycast address moves sessions too, so a node must first stay healthy for this long.
const RECOVERY: Duration = Duration::from_secs(10);
/// After a line has healed, the news of the other gateways arrives within this time.
const NEWS_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unfit {
    #[error("the gateway can listen on none of its ports")]
    NotListening,
    #[error("its network device has no carrier")]
    NoCarrier,
    #[error("the node is drained")]
    Drained,
    #[error("the node reaches neither a leader nor most voters")]
    CutOff,
    #[error("the daemon is down, and the gateway reaches no leader")]
    DeadRoutes,
    #[error("no cluster allows edges")]
    NoConsent,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fitness {
    Fit,
    /// The gateway was unfit or hung a short time ago.
    Recovering,
    Unfit(Unfit),
}

/// An IPv4 subnet of one of this host's devices.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Subnet {
    pub own: Ipv4Addr,
    pub prefix_length: u8,
}

impl Subnet {
    pub fn contains(self, address: Ipv4Addr) -> bool {
        (self.own.to_bits() ^ address.to_bits()).leading_zeros() >= self.prefix_length.into()
    }

    /// Whether the address is in the subnet, and is neither its network address nor its broadcast address.
    pub fn has_host(self, address: Ipv4Addr) -> bool {
        let host_bits = u32::MAX.checked_shr(self.prefix_length.into()).unwrap_or(0);
        self.contains(address) && ![0, host_bits].contains(&(address.to_bits() & host_bits))
    }
}

/// The deployment as one gateway sees it.
pub struct Surroundings<'a> {
    pub network: &'a RouteNetwork,
    /// Empty while the daemon is down.
    pub lines: &'a Lines,
    /// Set for a floating address.
    pub subnet: Option<Subnet>,
    /// Whether the daemon is down, and its last routes have led clients to no leader.
    pub has_dead_routes: bool,
}

impl Surroundings<'_> {
    /// The other nodes that could hold the address now.
    fn alternatives(&self) -> impl Iterator<Item = NodeId> {
        let may_serve = |id: NodeId, node: &DirectoryNode| {
            let is_unhealthy = self.lines.is_down(id) || self.lines.unhealthy_gateways.contains(&id);
            id != self.network.here && !node.is_edge && !node.is_draining && !is_unhealthy && self.is_on_subnet(node)
        };
        self.network.directory.nodes.iter().filter(move |(id, node)| may_serve(**id, node)).map(|(id, _)| *id)
    }

    /// The record has only the nodes' `host`. If those are names or belong to another network, the region stands for the subnet.
    fn is_on_subnet(&self, node: &DirectoryNode) -> bool {
        let (Some(subnet), Some(own)) = (self.subnet, self.network.own_node()) else { return true };
        match (own.host.parse(), node.host.parse()) {
            (Ok(own), Ok(other)) if subnet.contains(own) => subnet.contains(other),
            _ => node.region == own.region,
        }
    }

    pub fn has_alternative(&self) -> bool {
        self.alternatives().next().is_some()
    }

    /// How many nodes take a free floating address before this one. The hash spreads several addresses over the nodes.
    pub fn rank(&self, address: IpAddr) -> usize {
        let hash = |node: NodeId| <[u8; 32]>::from(Sha256::digest(format!("{address} {node}")));
        let own = hash(self.network.here);
        self.alternatives().filter(|node| hash(*node) < own).count()
    }

    /// The reason to withdraw that the routes give.
    pub fn trouble(&self) -> Option<Unfit> {
        let is_edge = self.network.own_node().is_some_and(|own| own.is_edge);
        if is_edge && !self.network.directory.clusters.values().any(|cluster| cluster.on_edges) {
            return Some(Unfit::NoConsent);
        }
        if self.network.own_node().is_some_and(|own| own.is_draining) && self.has_alternative() {
            return Some(Unfit::Drained);
        }
        self.isolation()
    }

    /// The reason why clients are better off on other nodes, whether they come by an address or by a name.
    pub fn isolation(&self) -> Option<Unfit> {
        if self.lines.misses_most_voters && !self.reaches_a_leader() {
            return Some(Unfit::CutOff);
        }
        (self.has_dead_routes && self.has_alternative()).then_some(Unfit::DeadRoutes)
    }

    /// A leader that is cut off from all its standbys does not count. The other side replaces it, and these routes never say so.
    fn reaches_a_leader(&self) -> bool {
        self.network.directory.clusters.values().any(|cluster| {
            let leader = cluster.last_leader.and_then(|member| cluster.members.get(&member));
            let reached = cluster.members.values().filter(|node| self.reaches(**node)).count();
            leader.is_some_and(|node| self.reaches(*node)) && reached >= cluster.members.len().min(2)
        })
    }

    fn reaches(&self, node: NodeId) -> bool {
        let is_detour = |peer: &PeerLine| peer.state == LineState::Up && peer.reaches_us.contains_key(&node);
        !self.lines.is_down(node) || self.lines.peers.values().any(is_detour)
    }
}

/// Steadies the reasons to withdraw over time.
#[derive(Default)]
pub struct Health {
    cut_off_since: Option<Tick>,
    unfit_at: Option<Tick>,
    /// When the gateway was last unfit because it was cut off.
    cut_off_at: Option<Tick>,
}

impl Health {
    pub fn judge(&mut self, trouble: Option<Unfit>, now: Tick) -> Fitness {
        let needs_patience = matches!(trouble, Some(Unfit::CutOff | Unfit::DeadRoutes));
        self.cut_off_since = needs_patience.then(|| self.cut_off_since.unwrap_or(now));
        let is_recovering = self.unfit_at.is_some_and(|at| now.since(at) < RECOVERY);
        let is_brief = !is_recovering && self.cut_off_since.is_some_and(|since| now.since(since) < CUT_OFF_PATIENCE);
        match trouble.filter(|_| !is_brief) {
            Some(why) => {
                self.unfit_at = Some(now);
                self.cut_off_at = (why == Unfit::CutOff).then_some(now);
                Fitness::Unfit(why)
            }
            None if is_recovering => Fitness::Recovering,
            None => Fitness::Fit,
        }
    }

    /// False just after a cut, while the other gateways still count as unhealthy only because they were out of reach.
    pub fn knows_others(&self, now: Tick) -> bool {
        self.cut_off_at.is_none_or(|at| now.since(at) >= NEWS_TIME)
    }

    /// The address has expired although this gateway held it, so the gateway has hung.
    pub fn on_expired(&mut self, now: Tick) {
        self.unfit_at = Some(now);
    }
}

#[cfg(test)]
mod tests;
