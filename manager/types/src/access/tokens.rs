//! Access tokens as the record holds them: a role, a scope, an expiry, and the hash of the secret.

use crate::ids::{AccessTokenId, ClusterId};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A token's role. Each role includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Viewer,
    Operator,
    Owner,
    Admin,
}

/// The clusters that a token can see and change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Scope {
    Deployment,
    /// One cluster. A rollback gives the cluster's name a new id, so the scope holds every id that the name has had.
    Cluster {
        ids: BTreeSet<ClusterId>,
    },
}

/// One token for the admin API.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessToken {
    pub id: AccessTokenId,
    pub name: String,
    pub role: Role,
    pub scope: Scope,
    /// The SHA-256 of the token's secret, in hexadecimal.
    pub secret_sha256: String,
    pub created_at: WallTime,
    /// `None` if the token never expires.
    pub expires_at: Option<WallTime>,
    /// The token that made this one. Revoking a token revokes its descendants too.
    pub parent: Option<AccessTokenId>,
}

/// The deployment's access tokens.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Tokens {
    #[serde(default)]
    pub by_id: BTreeMap<AccessTokenId, AccessToken>,
}

/// One change of the access tokens.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum AccessChange {
    Create { token: AccessToken },
}
