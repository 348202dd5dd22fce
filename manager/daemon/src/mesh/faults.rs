//! The faults of tunnels, and their findings. A finding names both ends.

use pgstead_types::record::Record;
use pgstead_types::{Finding, FindingCode, NodeId};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// No path to this peer passes probes, and its traffic is outside the mesh.
    NoPath(NodeId),
    /// Probes reach this peer, and TCP connections do not.
    TcpBlocked(NodeId),
    DropsLargePackets(NodeId),
    /// The direct path is broken, although one end has an endpoint.
    Relayed {
        peer: NodeId,
        relay: NodeId,
    },
    /// This node reaches both ends of a pair, and passes nothing on.
    RelayBlocked(NodeId),
}

impl Fault {
    pub fn finding(self, record: &Record, me: NodeId) -> Finding {
        let name = |id: NodeId| record.nodes.get(&id).map_or_else(|| id.to_string(), |node| node.name.clone());
        let mesh = record.network.mesh.as_ref();
        let endpoint = |id: NodeId| {
            let endpoint = mesh.and_then(|mesh| mesh.nodes.get(&id)?.offer.endpoint);
            format!("{} at {}", name(id), endpoint.map_or("no endpoint".to_string(), |at| at.to_string()))
        };
        let own = name(me);
        let finding = match self {
            Self::NoPath(peer) => Finding::warning(
                FindingCode::MeshTunnelDown,
                format!(
                    "{own} has no tunnel to {}, so their traffic stays outside the mesh. Check that both daemons run, and that UDP \
                     reaches their endpoints ({}, {})",
                    name(peer),
                    endpoint(me),
                    endpoint(peer)
                ),
            ),
            Self::TcpBlocked(peer) => Finding::warning(
                FindingCode::MeshTcpBlocked,
                format!(
                    "{own} reaches {} through the mesh with probes, but not with TCP. Let the firewalls of both hosts accept \
                     pgstead's ports on the devices pgstead*",
                    name(peer)
                ),
            ),
            Self::DropsLargePackets(peer) => Finding::warning(
                FindingCode::MeshMtuTooLarge,
                format!(
                    "between {own} and {}, small packets get through the mesh, and those of {} bytes do not. That path is not used \
                     while there is another. Run `pgstead mesh enable --mtu BYTES` with a lower value",
                    name(peer),
                    mesh.map_or(0, |mesh| mesh.mtu)
                ),
            ),
            Self::Relayed { peer, relay } => Finding::warning(
                FindingCode::MeshRelayed,
                format!(
                    "the direct path between {own} and {} is broken, so their traffic goes through {}. It returns when the path has \
                     been healthy for 5 s. Check the line, and that UDP reaches the endpoints ({}, {})",
                    name(peer),
                    name(relay),
                    endpoint(me),
                    endpoint(peer)
                ),
            ),
            Self::RelayBlocked(relay) => {
                let text = format!(
                    "{} does not forward packets of the mesh, so it cannot be a relay. Let its firewall forward from the device \
                     pgstead* to the same device; Docker forbids that by default",
                    name(relay)
                );
                return Finding::warning(FindingCode::MeshRelayBlocked, text).on_node(relay);
            }
        };
        finding.on_node(me)
    }
}
