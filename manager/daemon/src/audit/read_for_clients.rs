//! Bounds the work that clients cause when they read old events, and fetches events that this node lacks from its peers.
//! `keep_journal` fills the same gaps on the disk, but a reader must not be told of a gap while that is under way.

use super::keep_journal::ask;
use crate::network::peers::{PeerAddress, Peers};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pgstead_types::Tick;
use pgstead_types::record::EventRecord;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;
use tokio::sync::{Mutex, MutexGuard};

/// How long a reader waits for a peer that does not answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Expired events, and the numbers that a recovery has skipped, are on no node. Their gaps are not asked for again within this time.
const HOPELESS_FOR: Duration = Duration::from_secs(5);
const HOPELESS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct ClientReads {
    /// One file is parsed at a time. Hundreds of readers that resume together must leave the other cores to the controller.
    turn: Mutex<()>,
    /// The gaps of which no peer gave anything, newest last. The lock also lets only one reader at a time ask the peers.
    hopeless: Mutex<VecDeque<(Range<u64>, Tick)>>,
}

impl ClientReads {
    pub(super) async fn turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().await
    }

    /// The earliest events of the gap that any of these nodes has.
    pub(super) async fn fetch(&self, peers: &Peers, nodes: Vec<PeerAddress>, gap: Range<u64>) -> Vec<EventRecord> {
        let mut hopeless = self.hopeless.lock().await;
        hopeless.retain(|(_, at)| Tick::now().since(*at) < HOPELESS_FOR);
        if hopeless.iter().any(|(known, _)| known.start <= gap.start && gap.end <= known.end) {
            return Vec::new();
        }
        let mut answers = FuturesUnordered::new();
        for node in &nodes {
            answers.push(ask(peers, node, &gap, ASK_TIMEOUT));
        }
        let start = |events: &[EventRecord]| events.first().map_or(gap.end, |event| event.sequence);
        let mut best = Vec::new();
        while start(&best) > gap.start
            && let Some(answer) = answers.next().await
        {
            let events = answer.unwrap_or_default();
            if start(&events) < start(&best) {
                best = events;
            }
        }
        if best.is_empty() && hopeless.len() < HOPELESS_MAX {
            hopeless.push_back((gap.clone(), Tick::now()));
        }
        best
    }
}
