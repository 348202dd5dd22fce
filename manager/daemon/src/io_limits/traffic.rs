//! Averages the bytes that this node's gateway relays for each cluster, also for clusters whose members are elsewhere.

use pgstead_gateway::processes::Slot;
use pgstead_types::{Bytes, ClusterId, Tick};
use std::collections::BTreeMap;

const RECENT_MS: u128 = 10_000;
const SUSTAINED_MS: u128 = 300_000;

/// Moving averages in bytes per second.
#[derive(Clone, Copy, Default)]
pub struct Rates {
    pub recent: u64,
    pub sustained: u64,
}

#[derive(Default)]
pub struct Traffic {
    /// Only clusters with traffic have an entry.
    pub rates: BTreeMap<ClusterId, Rates>,
    counters: BTreeMap<Slot, BTreeMap<ClusterId, Bytes>>,
    read_at: Tick,
}

impl Traffic {
    /// Takes the counters of the gateway processes that have answered. A process's first answer is only the base for its next one.
    pub fn note(&mut self, counters: BTreeMap<Slot, BTreeMap<ClusterId, Bytes>>, now: Tick) {
        let mut moved = BTreeMap::<ClusterId, u64>::new();
        for (slot, clusters) in &counters {
            let Some(before) = self.counters.get(slot) else { continue };
            for (cluster, Bytes(total)) in clusters {
                *moved.entry(*cluster).or_default() +=
                    total.saturating_sub(before.get(cluster).map_or(0, |bytes| bytes.0));
                self.rates.entry(*cluster).or_default();
            }
        }
        let elapsed_ms = now.since(self.read_at).as_millis();
        self.rates.retain(|cluster, rates| {
            let bytes = u128::from(moved.get(cluster).copied().unwrap_or(0));
            let average = |held: u64, window_ms: u128| {
                let sum = u128::from(held) * window_ms.saturating_sub(elapsed_ms) + bytes * 1000;
                u64::try_from(sum / window_ms.max(elapsed_ms)).unwrap_or(u64::MAX)
            };
            *rates =
                Rates { recent: average(rates.recent, RECENT_MS), sustained: average(rates.sustained, SUSTAINED_MS) };
            rates.sustained > 0
        });
        (self.counters, self.read_at) = (counters, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_of_the_daemon_or_the_gateway_is_no_spike() {
        let (mut traffic, cluster) = (Traffic::default(), ClusterId::from_u128(1));
        let mut note = |second: u64, total: u64| {
            traffic
                .note([(Slot::default(), [(cluster, Bytes(total))].into())].into(), Tick::from_millis(second * 1000));
            traffic.rates.get(&cluster).map(|rates| rates.recent)
        };
        assert_eq!(note(0, 1 << 40), None);
        assert_eq!(note(10, (1 << 40) + 50_000), Some(5000));
        assert_eq!(note(12, 7), Some(4000));
        assert_eq!(note(400, 7), None);
    }
}
