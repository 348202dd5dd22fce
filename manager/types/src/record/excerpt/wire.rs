//! The messages of the stream from a keeper to a worker.
//!
//! The worker posts a [`Subscription`] to [`PATH`], and the response's body is a sequence of frames. Up to two common frames, one own frame
//! and then a mark form an [`Update`]. A frame is one byte for its kind, four for its length, and the payload.

use crate::ids::{ClusterId, NodeId, RecoveryId};
use crate::network::directory::DirectoryCluster;
use crate::record::{NodeRecord, Record};
use crate::trust::deployment::NodeKey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub const PATH: &str = "/internal/excerpt";
/// A keeper sends a mark at least this often, so that a worker can tell a quiet record from a lost keeper.
pub const BEAT_EVERY: Duration = Duration::from_secs(1);
/// Limits a payload, also after decompression. The directory of 10,000 clusters has about 8 MB.
pub const FRAME_BYTES_MAX: usize = 128 << 20;
const HEADER_BYTES: usize = 5;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Subscription {
    pub recovery: Option<RecoveryId>,
    /// The revision of the worker's record. A keeper with an older record refuses.
    pub revision: u64,
    pub next_event: u64,
    /// The clusters of the worker's own part. `None` asks for the whole excerpt.
    pub held: Option<BTreeSet<ClusterId>>,
}

impl Subscription {
    /// Asks for everything that `record` lacks.
    pub fn after(record: &Record, recovery: Option<RecoveryId>) -> Self {
        let held = record.listed.as_ref().map(|_| record.clusters.keys().copied().collect());
        Self { recovery, revision: record.revision, next_event: record.next_event, held }
    }
}

/// New values for the common part. `None` in a map removes the key. A worker may have some of the values already.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct CommonChange {
    /// Nodes and clusters that this change does not name are gone.
    pub is_whole: bool,
    pub settings: Option<Box<Record>>,
    pub nodes: BTreeMap<NodeId, Option<(NodeRecord, Option<NodeKey>)>>,
    pub listed: BTreeMap<ClusterId, Option<DirectoryCluster>>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct OwnChange {
    /// All clusters of the own part from now on.
    pub held: BTreeSet<ClusterId>,
    /// The own part, without the clusters and events that the worker has already.
    pub part: Box<Record>,
}

/// The Raft group as a keeper sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ControllerSeen {
    pub node: Option<NodeId>,
    pub term: u64,
    /// If false, the keeper is cut off or there is no quorum, and its record may be outdated.
    pub is_heard: bool,
    pub voters: BTreeSet<NodeId>,
}

/// Ends an update: the worker now has its whole excerpt of this revision.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mark {
    pub revision: u64,
    pub next_event: u64,
    /// The numbers of nodes and of listed clusters. They reveal an entry that came and went while one keeper did not look.
    pub nodes: usize,
    pub listed: usize,
    pub controller: ControllerSeen,
}

/// Leads from one revision of an excerpt to a later one, whole or not at all.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Update {
    pub common: Vec<CommonChange>,
    pub own: Option<OwnChange>,
    pub mark: Mark,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameKind {
    /// A [`CommonChange`] as JSON, compressed with zstd.
    Common = 1,
    /// An [`OwnChange`] as JSON.
    Own = 2,
    /// A [`Mark`] as JSON.
    Mark = 3,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a frame has kind {kind} and {bytes} bytes; expected kind 1 to 3, and at most {FRAME_BYTES_MAX} bytes")]
pub struct BadFrame {
    kind: u8,
    bytes: usize,
}

pub fn frame(kind: FrameKind, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    [&[kind as u8][..], &length.to_be_bytes(), payload].concat()
}

/// Cuts the received bytes into frames.
#[derive(Default)]
pub struct FrameReader {
    buffer: Vec<u8>,
    read: usize,
}

impl FrameReader {
    pub fn push(&mut self, bytes: &[u8]) {
        if self.read > 0 {
            // The new allocation also frees the room of a large frame.
            self.buffer = self.buffer[std::mem::take(&mut self.read)..].to_vec();
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// The next frame with its payload, if all of it has arrived.
    pub fn next_frame(&mut self) -> Result<Option<(FrameKind, &[u8])>, BadFrame> {
        let Some((&[kind, length @ ..], rest)) = self.buffer[self.read..].split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let bytes = u32::from_be_bytes(length) as usize;
        let known = [FrameKind::Common, FrameKind::Own, FrameKind::Mark].into_iter().find(|known| *known as u8 == kind);
        let kind = known.filter(|_| bytes <= FRAME_BYTES_MAX).ok_or(BadFrame { kind, bytes })?;
        let Some(payload) = rest.get(..bytes) else { return Ok(None) };
        self.read += HEADER_BYTES + bytes;
        Ok(Some((kind, payload)))
    }
}
