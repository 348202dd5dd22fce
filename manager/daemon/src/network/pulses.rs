//! Notes how regularly Raft's heartbeats pass between this node and each other, and derives from that how long a silence is unusual.
//!
//! A gap includes the line's jitter and the stalls of both daemons. So a busy host or a lossy line lengthens its own allowance.

use pgstead_types::lease::SILENCE_MS_DEFAULT;
use pgstead_types::timing::TimingConfig;
use pgstead_types::{NodeId, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// No allowance exceeds the fixed wait. A longer gap is an outage, and says nothing about jitter.
pub const SILENCE_MAX: Duration = Duration::from_millis(SILENCE_MS_DEFAULT);
/// Heartbeats must have passed for this long before their absence means anything.
const HISTORY_MIN: Duration = Duration::from_secs(3);
/// The worst delay counts half after this long. A stall of a second thus lengthens the allowance for more than four minutes.
const HALF_LIFE: Duration = Duration::from_secs(60);
/// The time for which a heartbeat may be late on the quietest line. With less, timers alone would start inquiries.
const SLACK: Duration = Duration::from_millis(20);
/// The shortest inquiry. With `SLACK` it outlasts TCP's first retransmission.
const WINDOW_MIN: Duration = Duration::from_millis(200);
/// An inquiry lasts this many times the worst recent delay.
const DELAYS_PER_WINDOW: u32 = 4;
/// The longest inquiry at the end of a patience, which has outlasted the usual delays already.
const PATIENT_WINDOW_MAX: Duration = Duration::from_millis(300);

/// Whether heartbeats are frequent enough for an inquiry to begin in time.
pub fn is_measured(timing: &TimingConfig) -> bool {
    let default = TimingConfig::default();
    TimingConfig { suspicion_ms: None, ..*timing }.suspicion_ms() == default.suspicion_ms()
        && timing.raft_heartbeat_ms <= default.raft_heartbeat_ms
        && timing.raft_election_ms_min <= default.raft_election_ms_min
}

fn heartbeat() -> Duration {
    Duration::from_millis(TimingConfig::default().raft_heartbeat_ms)
}

/// How long a node may be silent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Allowance {
    /// The time at which an inquiry begins, unless a heartbeat passes before.
    pub due: Tick,
    /// How long the inquiry must find no sign of life.
    pub window: Duration,
}

#[derive(Clone, Copy)]
struct Pulse {
    /// The start of the unbroken series of heartbeats. `None` after its connection has ended.
    since: Option<Tick>,
    last: Tick,
    /// The longest delay of a heartbeat, reduced by its age.
    worst: Duration,
}

#[derive(Default)]
struct Table {
    nodes: BTreeMap<NodeId, Pulse>,
    /// The last other node that has sent heartbeats to this one.
    controller: Option<NodeId>,
}

/// Clones share the measurements.
#[derive(Clone, Default)]
pub struct Pulses(Arc<Mutex<Table>>);

impl Pulses {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().expect("nothing panics while it holds the pulses")
    }

    /// The node has answered a heartbeat.
    pub fn note(&self, node: NodeId, now: Tick) {
        let mut table = self.table();
        let pulse = table.nodes.entry(node).or_insert(Pulse { since: None, last: now, worst: Duration::ZERO });
        let gap = now.since(pulse.last);
        pulse.worst = pulse.worst.mul_f64(0.5_f64.powf(gap.div_duration_f64(HALF_LIFE)));
        if pulse.since.is_some() && gap < SILENCE_MAX {
            pulse.worst = pulse.worst.max(gap.saturating_sub(heartbeat()));
        } else {
            pulse.since = Some(now);
        }
        pulse.last = pulse.last.max(now);
    }

    /// The node has sent a heartbeat.
    pub fn note_controller(&self, node: NodeId, now: Tick) {
        self.note(node, now);
        self.table().controller = Some(node);
    }

    /// The node's Raft connection has ended. The restart of a daemon is no stall, and starts no inquiry.
    pub fn interrupt(&self, node: NodeId) {
        if let Some(pulse) = self.table().nodes.get_mut(&node) {
            pulse.since = None;
        }
    }

    pub fn is_heard_since(&self, node: NodeId, since: Tick) -> bool {
        self.table().nodes.get(&node).is_some_and(|pulse| pulse.last >= since)
    }

    /// The last other controller, and when it was last heard.
    pub fn last_controller(&self) -> Option<(NodeId, Tick)> {
        let table = self.table();
        let node = table.controller?;
        Some((node, table.nodes.get(&node)?.last))
    }

    /// When to inquire about each node for which `patience` gives a wait. Without patience, only a history justifies an inquiry.
    pub fn allowances(&self, patience: impl Fn(NodeId) -> Option<Duration>) -> Vec<(NodeId, Allowance)> {
        let allowance = |node: NodeId, pulse: &Pulse| {
            let (patience, window) = (patience(node)?, WINDOW_MIN.max(pulse.worst * DELAYS_PER_WINDOW));
            if !patience.is_zero() {
                // The pause may have begun a heartbeat after the last one, which the window covers.
                return Some(Allowance { due: pulse.last + patience, window: window.min(PATIENT_WINDOW_MAX) });
            }
            let has_history = pulse.last.since(pulse.since?) >= HISTORY_MIN;
            let late = heartbeat() + SLACK + pulse.worst / 2;
            (has_history && late + window < SILENCE_MAX).then(|| Allowance { due: pulse.last + late, window })
        };
        let nodes = self.table().nodes.clone();
        nodes.iter().filter_map(|(node, pulse)| Some((*node, allowance(*node, pulse)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes heartbeats with these gaps, each repeated, and returns the whole allowance after the last one.
    fn allowance_ms(pulses: &Pulses, now: &mut Tick, gaps: &[(u64, usize)]) -> Option<u128> {
        for gap_ms in gaps.iter().flat_map(|(gap_ms, times)| std::iter::repeat_n(*gap_ms, *times)) {
            *now = *now + Duration::from_millis(gap_ms);
            pulses.note(NodeId::from_u128(1), *now);
        }
        pulses
            .allowances(|_| Some(Duration::ZERO))
            .first()
            .map(|(_, allowance)| (allowance.due.since(*now) + allowance.window).as_millis())
    }

    #[test]
    fn the_allowance_needs_a_history_grows_with_delays_and_shrinks_slowly() {
        let (pulses, mut now) = (Pulses::default(), Tick::default());
        let mut after = |gaps: &[(u64, usize)]| allowance_ms(&pulses, &mut now, gaps);
        assert_eq!([after(&[(150, 20)]), after(&[(150, 1)])], [None, Some(370)]);
        assert_eq!(after(&[(350, 1)]), Some(1070), "one retransmission");
        assert_eq!(after(&[(1150, 1)]), None, "a stall of a second");
        assert_eq!(after(&[(150, 400)]), None, "a minute later");
        assert!(after(&[(150, 2000)]).is_some_and(|ms| (370..400).contains(&ms)));
    }

    #[test]
    fn an_outage_or_a_restart_is_no_delay_but_needs_a_new_history() {
        let (pulses, mut now) = (Pulses::default(), Tick::default());
        let mut after = |gaps: &[(u64, usize)]| allowance_ms(&pulses, &mut now, gaps);
        assert_eq!([after(&[(150, 30), (5000, 1)]), after(&[(150, 20)])], [None, Some(370)]);
        pulses.interrupt(NodeId::from_u128(1));
        assert_eq!([after(&[]), after(&[(900, 1)]), after(&[(150, 20)])], [None, None, Some(370)]);
    }

    #[test]
    fn with_patience_the_inquiry_comes_at_its_end_and_needs_no_history() {
        let (pulses, node) = (Pulses::default(), NodeId::from_u128(1));
        pulses.note(node, Tick::from_millis(500));
        let allowance = Allowance { due: Tick::from_millis(3500), window: WINDOW_MIN };
        assert_eq!(pulses.allowances(|_| Some(Duration::from_secs(3))), [(node, allowance)]);
        assert_eq!(pulses.allowances(|_| None), [], "`suspicion_ms` is exactly the wait");
    }

    #[test]
    fn rarer_heartbeats_leave_only_the_fixed_wait() {
        let default = TimingConfig::default();
        assert!(is_measured(&default));
        assert!(!is_measured(&TimingConfig { heartbeat_ms: 2000, ..default }));
        assert!(!is_measured(&TimingConfig { raft_election_ms_min: 800, ..default }));
    }
}
