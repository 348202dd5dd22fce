//! Cuts a large snapshot into chunks, and puts them together again. Each chunk is one Raft call with its own time limit.

use crate::store::envelope::{Ballot, LogPosition};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgstead_types::Secret;
use serde::{Deserialize, Serialize};
use std::sync::{Mutex, PoisonError};

/// Heartbeats share the connection, and wait for at most one chunk.
const CHUNK_BYTES: usize = 256 << 10;
/// Many times the compressed record of 10,000 clusters.
const SNAPSHOT_BYTES_MAX: usize = 512 << 20;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The snapshot's last entry.
    last: Option<LogPosition>,
    offset_bytes: usize,
    total_bytes: usize,
    base64: Secret,
}

pub(crate) fn split(last: Option<LogPosition>, bytes: &[u8]) -> impl Iterator<Item = SnapshotChunk> + Send {
    (0..bytes.len()).step_by(CHUNK_BYTES).map(move |offset_bytes| {
        let base64 = Secret::new(STANDARD.encode(&bytes[offset_bytes..bytes.len().min(offset_bytes + CHUNK_BYTES)]));
        SnapshotChunk { last, offset_bytes, total_bytes: bytes.len(), base64 }
    })
}

struct Unfinished {
    of: (Ballot, Option<LogPosition>),
    bytes: Vec<u8>,
}

/// The chunks of the one snapshot that is arriving.
#[derive(Default)]
pub(crate) struct Assembly(Mutex<Option<Unfinished>>);

impl Assembly {
    /// Returns the snapshot with its last chunk. After an error, the leader starts again with the first chunk.
    pub fn add(&self, ballot: Ballot, chunk: &SnapshotChunk) -> Result<Option<Vec<u8>>, String> {
        let SnapshotChunk { last, offset_bytes, total_bytes, .. } = *chunk;
        if total_bytes > SNAPSHOT_BYTES_MAX {
            return Err(format!("the snapshot has {total_bytes} bytes; expected at most {SNAPSHOT_BYTES_MAX}"));
        }
        let bytes = STANDARD.decode(chunk.base64.expose()).map_err(|_| "a chunk of the snapshot is not Base64")?;
        let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if offset_bytes == 0 && held.as_ref().is_none_or(|held| held.of.0.term <= ballot.term) {
            *held = Some(Unfinished { of: (ballot, last), bytes: Vec::new() });
        }
        let fitting = held.as_mut().filter(|held| held.of == (ballot, last) && held.bytes.len() == offset_bytes);
        fitting.ok_or("a chunk does not continue the snapshot that is arriving")?.bytes.extend(bytes);
        Ok(held.take_if(|held| held.bytes.len() >= total_bytes).map(|whole| whole.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::NodeId;

    #[test]
    fn chunks_count_only_in_order_and_a_former_leader_does_not_disturb_them() {
        let ballot = |term| Ballot { term, node: NodeId::from_u128(1), granted_by_quorum: true };
        let bytes: Vec<u8> = (0..=250).cycle().take(2 * CHUNK_BYTES + 7).collect();
        let (chunks, assembly) = (Vec::from_iter(split(None, &bytes)), Assembly::default());
        assert_eq!(assembly.add(ballot(2), &chunks[0]), Ok(None));
        for (term, index) in [(2, 2), (1, 0), (1, 1), (3, 1)] {
            assert!(assembly.add(ballot(term), &chunks[index]).is_err(), "chunk {index} of term {term}");
        }
        assert!(assembly.add(ballot(2), &SnapshotChunk { total_bytes: usize::MAX, ..chunks[1].clone() }).is_err());
        assert_eq!(assembly.add(ballot(2), &chunks[1]), Ok(None));
        assert!(assembly.add(ballot(2), &chunks[2]) == Ok(Some(bytes)));
    }
}
