//! The keys and certificates that a node has loaded, as it reports them to the controller.

use crate::ids::{ClusterId, NodeId};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Older daemons report the default.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TrustSeen {
    /// The trust serial for which the node has saved its key list and loaded its API certificate.
    pub serial: u64,
    /// The root of the node's key, while the record lacks that key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root_pem: Option<String>,
    /// A few of the removals that the node's key list has and its record lacks.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unrecorded_removals: BTreeSet<NodeId>,
    /// The host's clock when the report was made.
    pub clock: Option<WallTime>,
    /// The trust serial of the routes that the running gateway has confirmed.
    pub gateway_serial: u64,
    /// The newest format version of the record whose features the running gateway has. `None` while no gateway is connected.
    pub gateway_form: Option<u32>,
    /// The clients that refused the running gateway's certificate, by cluster.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub gateway_distrusting: BTreeMap<ClusterId, Vec<Distrusting>>,
}

/// An address that ended a TLS handshake with an alert about the gateway's certificate, such as `unknown_ca`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Distrusting {
    pub address: IpAddr,
    /// The time of the last such alert.
    pub last_at: WallTime,
}
