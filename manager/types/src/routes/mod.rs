//! The routes that a daemon sends to its gateway. A connection begins with all routes, and `changes` follow. The gateway saves them on disk.

pub mod changes;
pub mod network;
pub mod session_list;
pub mod sessions;

use crate::ids::{ClusterId, RecoveryId};
use crate::network::addresses::AddressesSeen;
use crate::position::Epoch;
use crate::secret::Secret;
use crate::spec::clients::ClientRules;
use crate::trust::cluster::{OwnCertificate, TrustStage};
pub use crate::trust::seen::Distrusting;
use network::RouteNetwork;
use serde::{Deserialize, Serialize};
use sessions::{ParkReport, RouteSessions};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The most addresses that a gateway lists as distrusting, per cluster. A new one replaces the oldest.
pub const DISTRUSTING_MAX: usize = 32;

/// The routes of all clusters for one node's gateway.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Routes {
    /// The format version. A gateway that receives a newer version keeps its current routes and reports that.
    pub version: u32,
    /// The record's revision from which the routes were built. The gateway ignores older revisions.
    pub revision: u64,
    /// The recovery that the record came from. Revisions of different recoveries cannot be compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryId>,
    /// The revision from which leaders and standbys were taken. It exceeds `revision` if a peer has supplied a newer directory.
    #[serde(default)]
    pub directory_revision: u64,
    pub clusters: Vec<ClusterRoute>,
    /// The trust serial of the record from which the routes were built. The gateway repeats it in its reply.
    #[serde(default)]
    pub trust_serial: u64,
    /// Signs the gateway's client certificates. `None` until the node's key is recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<GatewaySigner>,
    #[serde(default)]
    pub network: RouteNetwork,
}

/// The gateway's signing key, with its certificate from the node's key. The certificate allows only names below `O=gateway`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GatewaySigner {
    pub certificate_pem: String,
    pub key_pem: Secret,
}

/// How a gateway admits the clients of one cluster, and how it proves itself to them and to the members.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteAccess {
    pub stage: TrustStage,
    pub clients: ClientRules,
    /// The addresses of locked-out hosts, which are refused before any rule is read.
    #[serde(skip_serializing_if = "std::collections::BTreeSet::is_empty")]
    pub denied: std::collections::BTreeSet<std::net::IpAddr>,
    /// The server names for which the gateway presents `own_certificate`.
    pub names: Vec<String>,
    pub own_certificate: Option<OwnCertificate>,
    #[serde(skip_serializing_if = "RouteFollowers::is_empty")]
    pub followers: RouteFollowers,
    /// If set, the read-write port refuses clients at once, so that drivers try their next host. The text follows the cluster's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takes_no_writes: Option<String>,
}

/// The servers outside the deployment that may stream a cluster's WAL.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteFollowers {
    pub certificates_pem: Vec<String>,
    /// The members from which they may stream now, best first.
    pub sources: Vec<Endpoint>,
    pub published: Option<crate::handover::Published>,
}

impl RouteFollowers {
    pub fn is_empty(&self) -> bool {
        self.certificates_pem.is_empty()
    }
}

/// One cluster as seen by clients of this node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterRoute {
    pub cluster: ClusterId,
    pub name: String,
    /// The gateway closes connections that were made in an older epoch.
    pub epoch: Epoch,
    /// The gateway's listen address for read-write connections, as `host:port`. `read_only` has the same form.
    /// Both are empty if the cluster uses only the shared port.
    pub read_write: String,
    pub read_only: String,
    /// The leader, once its epoch is confirmed. New read-write connections wait while this is `None`.
    pub leader: Option<Endpoint>,
    /// The streaming standbys, for read-only connections. If there are none, the leader serves those connections.
    pub replicas: Vec<Endpoint>,
    /// If set, the gateway rejects the cluster's clients at once. Its error message is the cluster's name followed by this text, such as
    /// "is deleted, and kept until …".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed: Option<String>,
    pub certificate_pem: String,
    pub key_pem: Secret,
    /// The cluster's own CA, by which the gateway checks members.
    pub ca_pem: String,
    #[serde(default)]
    pub access: RouteAccess,
    #[serde(default)]
    pub sessions: RouteSessions,
}

/// The address of a member's Postgres.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Endpoint {
    pub member: crate::ids::MemberId,
    /// The host name or IP address of the member, as its server certificate names it.
    pub host: String,
    pub port: u16,
    /// The address to connect to instead of `host` for a member on the gateway's own node, because a NAT may not route back to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_address: Option<IpAddr>,
}

/// The gateway's state of trust. These fields are part of its reply line to the daemon, beside `applied` and `errors`.
/// A gateway of pgstead 0.2.0 sends none of them, which reads as the default.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayReport {
    /// The newest format version of the record whose features the gateway has.
    pub form: u32,
    /// The trust serial of the newest routes that are in force with all of their certificates and keys.
    pub trust_serial: u64,
    /// The clients that refused the gateway's certificate since it started, by cluster.
    pub distrusting: BTreeMap<ClusterId, Vec<Distrusting>>,
    /// The sessions of the clusters that have a planned change.
    pub parking: BTreeMap<ClusterId, ParkReport>,
    /// The sleeping clusters for which a client waits.
    #[serde(skip_serializing_if = "std::collections::BTreeSet::is_empty")]
    pub wakes: std::collections::BTreeSet<ClusterId>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: AddressesSeen,
}
