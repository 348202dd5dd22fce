//! The state that all simulated nodes share: their Postgres, and the observations that the measurements read.

use super::postgres::Members;
use pgstead_types::record::excerpt::{CommonChange, ControllerSeen};
use pgstead_types::{ClusterId, MemberId, NodeId, Tick, WallTime};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio::sync::Notify;

#[derive(Default)]
pub(super) struct World {
    pub clusters: HashMap<ClusterId, Members>,
    /// Tells each node that a member or its record has changed.
    pub wakers: Vec<Arc<Notify>>,
    pub is_writing: bool,
    /// While this is set, no copy of a member ends.
    pub holds_copies: bool,
    pub counts: Counts,
    /// When a node last received a newer revision.
    pub changed_at: Tick,
    /// The Raft term in which each node last had a report accepted.
    pub heard_in: BTreeMap<usize, u64>,
    /// The controller of the newest term that a node has heard of.
    pub controller: ControllerSeen,
    /// The keeper whose stream each node follows.
    pub streams_from: BTreeMap<usize, NodeId>,
    /// The time in the entry that last confirmed a leader of each cluster, and that leader.
    pub confirmations: HashMap<ClusterId, (WallTime, MemberId)>,
    /// Set while a measurement needs it, because it is costly.
    pub arrivals: Option<Arrivals>,
    /// The first action that a simulated member could not do.
    pub failure: Option<String>,
}

/// Sums over all simulated nodes, since their start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// The newest revision of the record that a node has received.
    pub revision: u64,
    /// The JSON of the reports, without HTTP and TLS.
    pub report_bytes: u64,
    pub stream_bytes: u64,
    pub confirmations: usize,
    /// How often the lease of a running node with leaders has ended.
    pub ended_leases: usize,
}

impl World {
    pub fn wake(&self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.wakers[*node].notify_one());
    }
}

/// When each node first received the route to a leader.
#[derive(Default)]
pub(super) struct Arrivals {
    /// The leaders in each frame. Many nodes get the same bytes, and one processor cannot parse them a thousand times.
    parsed: HashMap<Vec<u8>, Vec<MemberId>>,
    pub of_leader: HashMap<MemberId, HashMap<usize, WallTime>>,
}

impl Arrivals {
    pub fn note(&mut self, node: usize, frame: &[u8], at: WallTime) -> anyhow::Result<()> {
        if !self.parsed.contains_key(frame) {
            let change: CommonChange = serde_json::from_slice(&zstd::decode_all(frame)?)?;
            let leaders = change.listed.values().flatten().filter_map(|cluster| cluster.leader);
            self.parsed.insert(frame.to_vec(), leaders.collect());
        }
        for leader in &self.parsed[frame] {
            self.of_leader.entry(*leader).or_default().entry(node).or_insert(at);
        }
        Ok(())
    }
}
