//! The blocks that a leader has in its shared buffers, as its standbys get them. They hold no user data.

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HotBlocks {
    /// The number of blocks that the leader has read into its buffers so far. While it stays about the same, a new list is not worth its cost.
    pub reads: u64,
    /// The most used ranges come first.
    pub ranges: Vec<BlockRange>,
}

/// The OID of a database, the file node of a table or index, a first block, and a number of blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BlockRange(pub u32, pub u32, pub u32, pub u8);
