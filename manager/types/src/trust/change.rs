//! The changes of keys, CAs and certificates that the Raft log can hold.

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum TrustChange {
    /// Records the key of a node that has none in the record.
    RecordKey { node: NodeId, root_pem: String },
}
