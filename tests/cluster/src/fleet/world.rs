//! The state that all simulated nodes share: their Postgres, and the observations that the measurements read.

use super::postgres::{Holds, Members};
use pgstead_types::record::excerpt::{CommonChange, ControllerSeen, Mark};
use pgstead_types::{ClusterId, MemberId, NodeId, Tick, WallTime};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A worker asks for a receipt every 4 s. Its next heartbeat and the answer take the remainder.
const RECEIPT_AGE_MAX: Duration = Duration::from_secs(6);

#[derive(Default)]
pub(super) struct World {
    pub clusters: HashMap<ClusterId, Members>,
    /// Tells each node that a member or its record has changed.
    pub wakers: Vec<Arc<Notify>>,
    pub is_writing: bool,
    pub holds: Holds,
    pub counts: Counts,
    /// When a node last received a newer revision.
    pub changed_at: Tick,
    /// The Raft term and the time in which each node last had a report accepted.
    pub heard_in: BTreeMap<usize, (u64, Tick)>,
    /// The controller of the newest term that a node has heard of.
    pub controller: ControllerSeen,
    /// The keeper whose stream each node follows.
    pub streams_from: BTreeMap<usize, NodeId>,
    /// How many leases each node has got.
    pub grants: HashMap<usize, usize>,
    /// The time in the entry that last confirmed a leader of each cluster, and that leader.
    pub confirmations: HashMap<ClusterId, (WallTime, MemberId)>,
    /// Set while a measurement needs it, because it is costly.
    pub arrivals: Option<Arrivals>,
    /// The first action that a simulated member could not do.
    pub failure: Option<String>,
    /// The last parsed mark, with its bytes. A broadcast brings the same mark to all nodes.
    mark: Option<(Vec<u8>, Arc<Mark>)>,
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

    pub fn parse_mark(&mut self, json: &[u8]) -> serde_json::Result<Arc<Mark>> {
        if let Some((_, mark)) = self.mark.as_ref().filter(|(bytes, _)| bytes.as_slice() == json) {
            return Ok(mark.clone());
        }
        let mark: Arc<Mark> = Arc::new(serde_json::from_slice(json)?);
        self.mark = Some((json.to_vec(), mark.clone()));
        Ok(mark)
    }

    /// Describes the time since `before`. The receipts tell which workers are reachable, because a request for the status would load
    /// the controller that is being measured.
    pub fn describe_progress(&self, before: Counts, workers: usize) -> String {
        let (failovers, now) = (self.counts.confirmations - before.confirmations, Tick::now());
        let leases = self.counts.ended_leases - before.ended_leases;
        let reachable = self.heard_in.values().filter(|(_, at)| now.since(*at) < RECEIPT_AGE_MAX).count();
        format!(
            "{failovers} new leaders; {leases} leases ended; {reachable} of {workers} running workers reached the controller \
             in the last {RECEIPT_AGE_MAX:?}"
        )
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
