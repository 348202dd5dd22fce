//! A certificate authority and its rotation. The deployment has one CA, and each cluster has one.

use crate::secret::Secret;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// The common name of every CA of a deployment begins with this. A profile tells these CAs from the user's own by it.
pub const DEPLOYMENT_CA_PREFIX: &str = "pgstead deployment ";
/// The name of a cluster's CA begins with this text.
pub const CLUSTER_CA_PREFIX: &str = "pgstead cluster ";

/// A rotation that has begun. It ends when the old CA is retired.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rotation {
    pub phase: RotationPhase,
    pub next_cert_pem: String,
    pub next_key_pem: Secret,
    /// When the current phase began.
    pub since: WallTime,
    /// The trust serial with which the current phase began.
    pub serial: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RotationPhase {
    /// Bundles hold both CAs, and the old one signs.
    Announced,
    /// Bundles hold both CAs, and the new one signs.
    Switched,
}

/// A step from one phase of a rotation to the next.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RotationStep {
    /// The new CA signs from now on.
    Switch,
    /// The old CA signs again.
    Back,
    /// The old CA leaves the bundles, and its key is deleted.
    Retire,
}

/// A CA's certificate and key.
#[derive(Clone, Copy, Debug)]
pub struct Authority<'a> {
    pub cert_pem: &'a str,
    pub key_pem: &'a Secret,
}

/// The CAs of the deployment or of one cluster: one at rest, and two during a rotation.
#[derive(Clone, Copy, Debug)]
pub struct Authorities<'a> {
    pub(crate) current: Authority<'a>,
    pub(crate) rotation: Option<&'a Rotation>,
}

impl<'a> Authorities<'a> {
    /// The only CA at rest, and the old CA during a rotation.
    pub fn oldest(&self) -> Authority<'a> {
        self.current
    }

    pub fn rotation(&self) -> Option<&'a Rotation> {
        self.rotation
    }

    /// The CA that signs server certificates now.
    pub fn signer(&self) -> Authority<'a> {
        match self.rotation {
            Some(Rotation { phase: RotationPhase::Switched, next_cert_pem, next_key_pem, .. }) => {
                Authority { cert_pem: next_cert_pem, key_pem: next_key_pem }
            }
            _ => self.current,
        }
    }

    /// The certificates that clients must trust, in PEM, the older one first.
    pub fn bundle(&self) -> String {
        match self.rotation {
            Some(rotation) => format!("{}\n{}", self.current.cert_pem.trim_end(), rotation.next_cert_pem),
            None => self.current.cert_pem.to_string(),
        }
    }
}
