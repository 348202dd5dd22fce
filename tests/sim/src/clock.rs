//! A simulated node's own clock. It starts at any value and may run fast or slow, so times from different nodes cannot be compared.

use pgstead_types::Tick;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The simulation's time at which the clock's rate was last set.
    at: Tick,
    /// What this node's clock showed when its rate was last set.
    showed: Tick,
    /// The clock's rate, in thousandths of the true rate.
    per_mille: u32,
}

pub const TRUE_RATE: u32 = 1000;

impl Clock {
    pub fn new(showed: Duration) -> Self {
        Self { at: Tick::default(), showed: Tick::default() + showed, per_mille: TRUE_RATE }
    }
    /// The clock's reading at the simulation's time `now`.
    pub fn shows(&self, now: Tick) -> Tick {
        let passed = now.since(self.at);
        self.showed + if self.is_true() { passed } else { passed * self.per_mille / TRUE_RATE }
    }
    /// The simulation's time that passes while this node's clock, which may run fast or slow, advances by `own`.
    pub fn lasts(&self, own: Duration) -> Duration {
        if self.is_true() { own } else { own * TRUE_RATE / self.per_mille }
    }
    pub fn is_true(&self) -> bool {
        self.per_mille == TRUE_RATE
    }
    /// Changes the clock's rate from `now` on. Like a monotonic clock, it never jumps.
    pub fn set_rate(&mut self, now: Tick, per_mille: u32) {
        *self = Self { at: now, showed: self.shows(now), per_mille };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_clock_shows_more_and_its_spans_last_less() {
        let begin = Tick::default() + Duration::from_secs(5);
        let mut clock = Clock::new(Duration::from_secs(100));
        clock.set_rate(begin, 2000);
        assert_eq!(clock.shows(begin), Tick::default() + Duration::from_secs(105));
        assert_eq!(clock.shows(begin + Duration::from_secs(3)), Tick::default() + Duration::from_secs(111));
        assert_eq!(clock.lasts(Duration::from_secs(4)), Duration::from_secs(2));
    }
}
