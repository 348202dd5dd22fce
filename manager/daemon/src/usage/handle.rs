//! The node's latest measurements, which the daemon's tasks share.

use super::host::observe_capacity;
use crate::host::config::NodeConfig;
use pgstead_types::resources::NodeUsage;
use pgstead_types::{Bytes, ClusterId, Finding, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// The gateway's counters are read every 10 s. An older rate counts as unknown.
const TRAFFIC_VALID: Duration = Duration::from_secs(25);

#[derive(Default)]
struct State {
    findings: Vec<Finding>,
    reported: Arc<NodeUsage>,
    /// The bytes per second of each cluster that has some, and the time of that reading.
    traffic: Option<(Tick, BTreeMap<ClusterId, Bytes>)>,
}

/// Clones share the state.
#[derive(Clone)]
pub struct Usage {
    latest: watch::Sender<Arc<NodeUsage>>,
    state: Arc<Mutex<State>>,
}

impl Usage {
    /// Reads the capacity at once, so that the first report has it.
    pub fn new(config: &NodeConfig) -> Self {
        Self::with(NodeUsage { capacity: observe_capacity(config), ..NodeUsage::default() })
    }

    fn with(first: NodeUsage) -> Self {
        let first = Arc::new(first);
        let state = State { reported: first.clone(), ..State::default() };
        Self { latest: watch::Sender::new(first), state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes with each measurement.
    pub fn watch(&self) -> watch::Receiver<Arc<NodeUsage>> {
        self.latest.subscribe()
    }

    pub fn latest(&self) -> Arc<NodeUsage> {
        self.watch().borrow().clone()
    }

    /// The measurement for reports. It changes only once in `every_ms`.
    pub fn for_report(&self) -> Arc<NodeUsage> {
        self.state().reported.clone()
    }

    pub fn findings(&self) -> Vec<Finding> {
        self.state().findings.clone()
    }

    pub(super) fn publish(&self, usage: NodeUsage, findings: Vec<Finding>) {
        /// Keeps a round that is slightly early from waiting for the next one.
        const JITTER: Duration = Duration::from_secs(1);
        let (usage, mut state) = (Arc::new(usage), self.state());
        let interval = Duration::from_millis(usage.every_ms.min(state.reported.every_ms).into());
        if usage.at.since(state.reported.at) + JITTER >= interval {
            state.reported = usage.clone();
        }
        state.findings = findings;
        self.latest.send_replace(usage);
    }

    /// Notes the bytes that this node's gateway has relayed for each cluster during the last `time`.
    pub fn note_traffic(&self, relayed: impl Iterator<Item = (ClusterId, u64)>, time: Duration) {
        let mut rates = BTreeMap::<ClusterId, Bytes>::new();
        for (cluster, bytes) in relayed {
            rates.entry(cluster).or_default().0 += (u128::from(bytes) * 1000 / time.as_millis().max(1)) as u64;
        }
        self.state().traffic = Some((Tick::now(), rates));
    }

    pub(super) fn traffic_of(&self, cluster: ClusterId) -> Option<Bytes> {
        let state = self.state();
        let (_, rates) = state.traffic.as_ref().filter(|(at, _)| Tick::now().since(*at) < TRAFFIC_VALID)?;
        Some(rates.get(&cluster).copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_get_one_measurement_in_each_interval() {
        let usage = Usage::with(NodeUsage::default());
        let mut reported = Vec::from_iter((1..=70).map(|round| {
            let at = Tick::from_millis(round * 2000);
            usage.publish(NodeUsage { at, every_ms: 60_000, ..NodeUsage::default() }, Vec::new());
            assert_eq!(usage.latest().at, at);
            usage.for_report().at.as_millis()
        }));
        reported.dedup();
        assert_eq!(reported, [2000, 62_000, 122_000]);
    }
}
