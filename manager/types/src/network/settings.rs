//! The deployment's optional network features, and their changes. No setting is secret: edges get all of them.

use super::addresses::SharedAddress;
use super::balancer::Balancer;
use super::edges::EdgeRecord;
use super::mesh::{MeshChange, MeshSettings};
use super::replays::Replay;
use crate::ids::{AccessTokenId, NodeId, TokenId};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkSettings {
    /// The port on which every gateway serves all clusters that allow it.
    pub shared_port: Option<u16>,
    /// The domain under which clusters have names, in lower case and without a final dot.
    pub domain: Option<String>,
    /// By the name that the operator gave them.
    pub addresses: BTreeMap<String, SharedAddress>,
    /// By the name that the operator gave them.
    pub replays: BTreeMap<String, Replay>,
    pub edges: BTreeMap<NodeId, EdgeRecord>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balancer: Option<Balancer>,
}

impl NetworkSettings {
    /// Whether the nodes have changed over to the mesh, which sends their traffic around a broken line.
    pub fn has_mesh(&self) -> bool {
        self.mesh.as_ref().is_some_and(|mesh| mesh.is_on)
    }

    /// Whether the node is in the mesh without an endpoint. Only clients at its own site may be able to dial it.
    pub fn is_behind_nat(&self, node: NodeId) -> bool {
        self.mesh.as_ref().and_then(|mesh| mesh.nodes.get(&node)).is_some_and(|node| node.offer.endpoint.is_none())
    }

    pub fn balancer_ports(&self) -> impl Iterator<Item = u16> + use<> {
        self.balancer.as_ref().map(Balancer::ports).into_iter().flatten()
    }

    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// Every change needs the record format [`crate::record::REGIONS`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkChange {
    /// Begins that format, and changes nothing else.
    Begin,

    /// `None` closes the port.
    SetSharedPort {
        port: Option<u16>,
    },

    /// `None` closes the health port, and ends the PROXY protocol. It needs the format [`crate::record::OPERATOR`].
    SetBalancer {
        balancer: Option<Balancer>,
    },

    /// Gives clusters more ports. It needs the format [`crate::record::FLEET`].
    AddPorts(super::ports::PortRange),

    Mesh(MeshChange),

    /// Sets [`crate::record::Keepers::max`]. Needs the format [`crate::record::FLEET`].
    LimitKeepers {
        max: u8,
    },
    /// Names the nodes that keep the full record. An empty set means all nodes. Needs the same format.
    ChooseKeepers {
        chosen: std::collections::BTreeSet<NodeId>,
    },

    /// `None` takes the names away.
    SetDomain {
        domain: Option<String>,
    },

    /// Adds the address, or replaces its DNS names.
    PutAddress {
        name: String,
        address: SharedAddress,
    },
    /// Gateways give the address up.
    RemoveAddress {
        name: String,
    },

    /// Adds the replay, or replaces the one with this name.
    PutReplay {
        name: String,
        replay: Replay,
    },
    /// Gateways close its port.
    RemoveReplay {
        name: String,
    },

    /// Adds a join token that admits only an edge. `by` is the access token that asks for it.
    AddEdgeToken {
        id: TokenId,
        secret_sha256: String,
        expires_at: WallTime,
        by: AccessTokenId,
    },
    /// Adds the edge, or replaces the one with this id.
    AdmitEdge {
        token: TokenId,
        id: NodeId,
        edge: EdgeRecord,
    },
    /// Its key is refused for good.
    RemoveEdge {
        id: NodeId,
    },

    /// Adds a join token that admits only a witness. It needs the format [`crate::record::OPERATOR`].
    AddWitnessToken {
        id: TokenId,
        secret_sha256: String,
        expires_at: WallTime,
        by: AccessTokenId,
    },
    /// Sets [`crate::record::Record::witness`], and needs the same format. The entry that removes a node removes the witness too.
    AdmitWitness {
        token: TokenId,
        witness: super::witness::WitnessRecord,
    },
}
