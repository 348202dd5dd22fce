//! The steady rise of a figure, for forecasts of load and of disk space.
//!
//! The rise is that of the slowest third of the window. A single jump, such as one bulk load, lies in at most two thirds and is no trend.

use crate::time::Tick;
use std::collections::VecDeque;
use std::time::Duration;

/// The number of intervals in a full window.
const INTERVALS: u32 = 24;

#[derive(Clone, Debug, Default)]
pub struct Trend {
    samples: VecDeque<(Tick, u64)>,
}

impl Trend {
    /// Notes a value. Every call must give the same `window`, which is the time that the trend looks back.
    pub fn note(&mut self, now: Tick, value: u64, window: Duration) {
        while self.samples.front().is_some_and(|(at, _)| now.since(*at) > window) {
            self.samples.pop_front();
        }
        if self.samples.back().is_none_or(|(at, _)| now.since(*at) >= window / INTERVALS) {
            self.samples.push_back((now, value));
        }
    }

    /// The expected rise during `time`. It is 0 for a falling figure, and until a quarter of the window has samples.
    pub fn rise_in(&self, time: Duration) -> u64 {
        let intervals = self.samples.len().saturating_sub(1);
        if intervals < INTERVALS as usize / 4 {
            return 0;
        }
        let rises = [0, 1, 2].map(|third| {
            let [(began, from), (ended, to)] = [third, third + 1].map(|edge| self.samples[intervals * edge / 3]);
            u128::from(to.saturating_sub(from)).saturating_mul(time.as_millis()) / ended.since(began).as_millis().max(1)
        });
        rises.into_iter().min().map_or(0, |rise| rise.try_into().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The highest rise per minute that is forecast at any time.
    fn highest(value: impl Fn(u64) -> u64) -> u64 {
        let (mut trend, minute) = (Trend::default(), Duration::from_secs(60));
        let forecasts = (0..600).map(|second| {
            trend.note(Tick::from_millis(second * 1000), value(second), 2 * minute);
            assert!(trend.samples.len() <= 25);
            trend.rise_in(minute)
        });
        forecasts.max().unwrap()
    }

    #[test]
    fn only_a_steady_rise_is_a_trend() {
        assert_eq!(highest(|second| second * 10), 600);
        assert_eq!(highest(|second| if second < 300 { 0 } else { u64::MAX }), 0);
        assert_eq!(highest(|second| 600 - second), 0);
    }
}
