//! The certificates of one cluster: who signs them, the rotation of its CA, and the user's own certificate.

use super::authority::Rotation;
use super::server_name::is_covered;
use crate::secret::Secret;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// A cluster's way from one shared certificate to certificates that each host signs. Clusters of pgstead 0.2.0 start at `Shared`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrustStage {
    /// Members and gateways present one certificate from the record, and members trust the cluster's CA for logins.
    #[default]
    Shared,
    /// Members also trust the node keys, and gateways can read verifiers.
    BothTrusted,
    /// Each host signs its own server certificates, and the node keys sign all client certificates.
    OwnLeaves,
    /// Members trust only the node keys for logins. The shared certificate is erased.
    NodeKeys,
}

impl TrustStage {
    pub fn next(self) -> Option<Self> {
        match self {
            Self::Shared => Some(Self::BothTrusted),
            Self::BothTrusted => Some(Self::OwnLeaves),
            Self::OwnLeaves => Some(Self::NodeKeys),
            Self::NodeKeys => None,
        }
    }

    /// Whether each host signs its own server certificates, so that they name every host that has one.
    pub fn has_own_leaves(self) -> bool {
        self >= Self::OwnLeaves
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterTrust {
    pub stage: TrustStage,
    /// The trust serial with which the stage began.
    pub stage_serial: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Rotation>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<OwnCertificate>,
    /// The last workers that had a member, oldest first. The gateways' certificates keep their hosts, which connection strings may name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_nodes: Vec<crate::ids::NodeId>,
}

impl ClusterTrust {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A certificate that the user supplied. Only gateways present it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct OwnCertificate {
    /// The server's certificate, followed by its intermediates.
    pub chain_pem: String,
    pub key_pem: Secret,
    /// If true, clients that send no server name get this certificate too.
    pub without_sni: bool,
    pub not_before: WallTime,
    /// The earliest end of a certificate in the chain.
    pub not_after: WallTime,
    /// The DNS names and addresses in the certificate. They may be wildcards.
    #[serde(default)]
    pub names: Vec<String>,
    /// The root of the chain, if the user supplied it. Connection strings then come with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_pem: Option<String>,
}

/// How much of a certificate's life is left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Remaining {
    Enough,
    /// A fifth or less. Renewal tools act at a third, so one of them has failed.
    Little,
    Expired,
}

impl OwnCertificate {
    /// The names among `wanted` for which this certificate is valid. The other names keep the certificate of the cluster's CA.
    pub fn covered(&self, wanted: &[String]) -> Vec<String> {
        wanted.iter().filter(|name| is_covered(&self.names, name)).cloned().collect()
    }

    pub fn remaining(&self, now: WallTime) -> Remaining {
        let (left, life) = (self.not_after.0.saturating_sub(now.0), self.not_after.0.saturating_sub(self.not_before.0));
        match left {
            ..0 => Remaining::Expired,
            _ if left <= life / 5 => Remaining::Little,
            _ => Remaining::Enough,
        }
    }
}
