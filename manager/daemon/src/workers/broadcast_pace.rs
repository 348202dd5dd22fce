//! Says when a keeper's next broadcast is due. Pure.
//!
//! A broadcast costs one write for each worker, and the steps of failovers wait behind those writes. So each change waits for further
//! ones. An election that ends within that time is announced only with its result.

use pgstead_types::Tick;
use pgstead_types::record::excerpt::BEAT_EVERY;
use std::time::Duration;

/// The wait of a change, for each stream. A write takes about a tenth of it.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(500);
/// A worker can use a lease only when it has the grant's revision, and the shortest lease is renewed every 400 ms.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// This many broadcasts of new leaders may follow each other after a tenth of the pause. That covers the loss of a host.
const BURST: u32 = 12;

pub(super) fn calc_pause(streams: usize) -> Duration {
    PAUSE_PER_STREAM.saturating_mul(u32::try_from(streams).unwrap_or(u32::MAX)).min(PAUSE_MAX)
}

pub(super) struct Pace {
    broadcast_at: Tick,
    broadcast_revision: u64,
    /// The first change and the first new leader since the last broadcast.
    changed_at: Option<Tick>,
    new_leader_at: Option<Tick>,
    /// Each broadcast moves this time on by one pause. The burst is used up when it lies [`BURST`] pauses ahead.
    paid_until: Tick,
}

impl Pace {
    pub fn new(revision: u64, now: Tick) -> Self {
        Self { broadcast_at: now, broadcast_revision: revision, changed_at: None, new_leader_at: None, paid_until: now }
    }

    pub fn on_record(&mut self, revision: u64, has_new_leader: bool, now: Tick) {
        self.changed_at = self.changed_at.or((revision != self.broadcast_revision).then_some(now));
        self.new_leader_at = self.new_leader_at.or(has_new_leader.then_some(now));
    }

    pub fn on_broadcast(&mut self, revision: u64, pause: Duration, now: Tick) {
        *self = Self { paid_until: self.paid_until.max(now) + pause, ..Self::new(revision, now) };
    }

    pub fn calc_due(&self, pause: Duration) -> Tick {
        let new_leader_at = self.new_leader_at.filter(|_| self.paid_until.since(self.broadcast_at) < pause * BURST);
        // The new leaders for one lost host are confirmed at nearly the same time.
        let for_leaders = new_leader_at.map(|at| (at + pause / 25).max(self.broadcast_at + pause / 10));
        let for_others = self.changed_at.map(|at| at + pause);
        for_leaders.into_iter().chain(for_others).fold(self.broadcast_at + BEAT_EVERY, Tick::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds of the broadcasts to 500 workers. `entry` says whether a millisecond has an entry, and whether that has a new leader.
    fn broadcasts(until_ms: u64, entry: impl Fn(u64) -> Option<bool>) -> Vec<u64> {
        let (mut pace, mut revision, pause) = (Pace::new(0, Tick::from_millis(0)), 0, calc_pause(500));
        let mut times = Vec::new();
        for ms in 0..until_ms {
            let now = Tick::from_millis(ms);
            revision += u64::from(entry(ms).is_some());
            pace.on_record(revision, entry(ms) == Some(true), now);
            if now >= pace.calc_due(pause) {
                pace.on_broadcast(revision, pause, now);
                times.push(ms);
            }
        }
        times
    }

    #[test]
    fn the_failovers_of_one_host_cost_one_broadcast() {
        assert_eq!(broadcasts(1500, |ms| (400..500).contains(&ms).then_some(ms >= 492)), [502]);
    }

    #[test]
    fn no_change_waits_longer_than_the_pause_and_a_flood_of_leaders_slows_down_to_it() {
        assert_eq!(broadcasts(1500, |ms| (ms == 100).then_some(false)), [350, 1350]);
        let flood = broadcasts(10_000, |_| Some(true));
        assert!(flood.windows(2).all(|pair| pair[1] - pair[0] <= 251), "{flood:?}");
        assert!(flood.len() <= 42 + BURST as usize, "{flood:?}");
    }
}
