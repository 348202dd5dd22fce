//! Imports and pending promotions (`docs/decisions/0105-imports-and-promotions.md`).

use super::member::is_false;
use crate::ids::{ClusterId, OperationId};
use crate::position::Position;
use crate::server_address::ServerAddress;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The foreign server that a cluster was copied from. It is kept outside the cluster's record, because the server must be watched after
/// the cluster is replaced, and its slot must be dropped after the cluster is deleted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Import {
    /// The imported cluster, or the one that has taken its place.
    pub cluster: ClusterId,
    pub name: String,
    /// A superuser's login to the database `postgres`.
    pub address: ServerAddress,
    pub slot: String,
    pub system_identifier: String,
    pub allowed_superusers: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "is_false")]
    pub promoted: bool,
}

/// An operator's request to make a standby cluster an ordinary one. It lasts until the first leader admits clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Promotion {
    pub operation: OperationId,
    /// A foreign source was seen as a primary with this much WAL. An earlier shutdown checkpoint is that of a mere restart.
    pub source_reached: Position,
    pub accepts_data_loss: bool,
    /// The request fails if the source still takes writes then. Otherwise a forgotten request would fire at a later restart.
    pub expires: WallTime,
    /// In an adoption, the member with the old primary's data directory. It needs the format [`crate::record::SITES`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred: Option<crate::ids::MemberId>,
}
