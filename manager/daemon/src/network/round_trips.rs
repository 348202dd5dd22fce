//! Measures round trips to other nodes. The shortest recent sample counts, because longer ones come from a busy host, a lost packet or a
//! queue.

use pgstead_types::{NodeId, Tick};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How many round-trip times are kept per node. The shortest counts, so a link that has become slower shows only after this many.
const KEPT: usize = 16;
/// The number of samples after which a round trip is trusted. Fewer samples may all come from one busy moment.
const SETTLED: usize = 4;
/// A node's round-trip times are dropped after this long without a new one. They are kept that long for the failover after its loss.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// The recent round trip times to each node. Clones share them.
#[derive(Clone, Default)]
pub struct RoundTrips(Arc<Mutex<BTreeMap<NodeId, Samples>>>);

#[derive(Default)]
struct Samples {
    /// The measured round trips, oldest first.
    took: VecDeque<Duration>,
    last: Tick,
}

impl RoundTrips {
    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, Samples>> {
        self.0.lock().expect("nothing panics while it holds the samples")
    }

    pub fn note(&self, node: NodeId, sent: Tick, answered: Tick) {
        let mut nodes = self.nodes();
        let samples = nodes.entry(node).or_default();
        if samples.took.len() == KEPT {
            samples.took.pop_front();
        }
        samples.took.push_back(answered.since(sent));
        samples.last = answered;
    }

    /// The shortest recent round trip to the node, even if there is only one sample.
    pub fn to(&self, node: NodeId) -> Option<Duration> {
        self.nodes().get(&node)?.took.iter().min().copied()
    }

    /// The round trip to each node that has enough recent samples.
    pub fn settled(&self, now: Tick) -> BTreeMap<NodeId, Duration> {
        let mut nodes = self.nodes();
        nodes.retain(|_, samples| now.since(samples.last) < FORGET_AFTER);
        let settled = nodes.iter().filter(|(_, samples)| samples.took.len() >= SETTLED);
        settled.filter_map(|(node, samples)| Some((*node, *samples.took.iter().min()?))).collect()
    }

    /// The longest round trip among the nodes with enough recent samples. Zero if there are none.
    pub fn longest(&self, now: Tick) -> Duration {
        self.settled(now).into_values().max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_of_the_last_samples_counts_once_there_are_enough() {
        let (node, trips, now) = (NodeId::from_u128(1), RoundTrips::default(), Tick::from_millis(1000));
        let note = |ms: u64| trips.note(node, Tick::from_millis(1000 - ms), now);
        assert_eq!(trips.to(node), None);
        [900, 20, 30].into_iter().for_each(note);
        assert_eq!((trips.to(node), trips.longest(now)), (Some(Duration::from_millis(20)), Duration::ZERO));
        note(40);
        assert_eq!(trips.longest(now), Duration::from_millis(20));
        (0..KEPT).for_each(|_| note(70));
        assert_eq!(trips.longest(now), Duration::from_millis(70), "the line has become longer");
        assert_eq!((trips.longest(now + FORGET_AFTER), trips.to(node)), (Duration::ZERO, None));
    }
}
