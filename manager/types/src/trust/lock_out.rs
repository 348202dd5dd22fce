//! The recorded state of lock-outs: the hosts that an operator has declared compromised, and the work that is left.

use crate::ids::{ClusterId, NodeId, RepositoryId};
use crate::secret::Secret;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LockOuts {
    /// The lock-outs, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub all: Vec<LockOut>,
    /// The secrets that the record held at the last lock-out, and those that exposed tokens have learned since. A secret is exposed for as
    /// long as its value is among them, so the mark follows it through forks, rollbacks and rotations, and goes with any change of the value.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub exposed: BTreeSet<Fingerprint>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub open: BTreeSet<FollowUp>,
    /// When an operator confirmed that a cluster's SQL-made passwords were changed. An older snapshot or backup has the exposed ones.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sql_passwords_changed: BTreeMap<ClusterId, WallTime>,
    /// The names of removed nodes, so that an operator can still name one whose break-in is found later.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub removed_names: BTreeMap<NodeId, String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LockOut {
    pub node: NodeId,
    pub name: String,
    /// `None` for a node that had left the record before.
    pub host: Option<String>,
    pub at: WallTime,
    /// The trust serial of the lock-out. A host that reports it has closed its connections with the node.
    pub serial: u64,
}

/// Work that a lock-out leaves, and whose end the record cannot see. The controller or an operator reports the end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum FollowUp {
    /// Raft's membership may still have the node. No new secret is proposed meanwhile.
    DropFromRaft { node: NodeId },
    /// This node has not yet reported that it has loaded the lock-out with this serial.
    Inform { node: NodeId, serial: u64 },
    /// Members, gateways and the API refuse this address.
    Deny { address: IpAddr },
    /// The passwords that users have set by SQL. The intruder could read their verifiers.
    SqlPasswords { cluster: ClusterId },
    /// The passwords of LDAP roles, which gateways and members see in plain text.
    LdapPasswords { cluster: ClusterId },
    /// The S3 access key that every host has in a file.
    HostCredentials { repository: RepositoryId },
    /// The intruder may have admitted a host.
    ReviewJoins { node: NodeId },
    /// Clients that still connect to this node's host give their logins to the intruder.
    ConnectionStrings { node: NodeId },
}

/// Identifies the value of a secret: the first 8 bytes of a SHA-256, in hexadecimal. A collision only lists one secret too many.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Fingerprint(String);

impl Fingerprint {
    pub fn of(value: &str) -> Self {
        let hash = Sha256::new().chain_update("pgstead exposed secret\0").chain_update(value).finalize();
        Self(hash.iter().take(8).map(|byte| format!("{byte:02x}")).collect())
    }
}

impl LockOuts {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn of(&self, node: NodeId) -> Option<&LockOut> {
        self.all.iter().find(|lock_out| lock_out.node == node)
    }

    /// Whether a compromised host has held this secret.
    pub fn is_exposed(&self, secret: &Secret) -> bool {
        !self.exposed.is_empty() && self.exposed.contains(&Fingerprint::of(secret.expose()))
    }

    /// The addresses from which members, gateways and the API accept no client.
    pub fn denied_addresses(&self) -> BTreeSet<IpAddr> {
        let denied = |open: &FollowUp| match open {
            FollowUp::Deny { address } => Some(*address),
            _ => None,
        };
        self.open.iter().filter_map(denied).collect()
    }

    pub fn denies(&self, address: IpAddr) -> bool {
        self.open.contains(&FollowUp::Deny { address: address.to_canonical() })
    }

    /// The locked-out nodes that Raft may still count as members.
    pub fn still_in_raft(&self) -> impl Iterator<Item = &LockOut> {
        self.all.iter().filter(|lock_out| self.open.contains(&FollowUp::DropFromRaft { node: lock_out.node }))
    }
}
