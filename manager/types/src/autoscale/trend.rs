//! The steady rise of a figure, for forecasts of load and of disk space.
//!
//! The window has four quarters, and the rise is the slowest one from the mean of a quarter to that of the next. A single jump, such as
//! one bulk load, raises at most two of these three steps and is no trend. Means are compared because single values are too noisy.

use crate::time::Tick;
use std::collections::VecDeque;
use std::time::Duration;

/// The number of intervals in a full window.
const INTERVALS: u32 = 24;

#[derive(Clone, Debug, Default)]
pub struct Trend {
    /// The start of each interval, with the sums of its samples.
    samples: VecDeque<(Tick, Sums)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sums {
    count: u128,
    values: u128,
    times_ms: u128,
}

impl Sums {
    fn plus(self, more: Self) -> Self {
        Self {
            count: self.count + more.count,
            values: self.values + more.values,
            times_ms: self.times_ms + more.times_ms,
        }
    }
}

impl Trend {
    /// Notes a value. Every call must give the same `window`, which is the time that the trend looks back.
    pub fn note(&mut self, now: Tick, value: u64, window: Duration) {
        while self.samples.front().is_some_and(|(at, _)| now.since(*at) > window) {
            self.samples.pop_front();
        }
        let sample = Sums { count: 1, values: value.into(), times_ms: now.as_millis().into() };
        match self.samples.back_mut().filter(|(at, _)| now.since(*at) < window / INTERVALS) {
            Some((_, sums)) => *sums = sums.plus(sample),
            None => self.samples.push_back((now, sample)),
        }
    }

    /// The expected rise during `time`. It is 0 for a falling figure, and until a quarter of the window has samples.
    pub fn rise_in(&self, time: Duration) -> u64 {
        let intervals = self.samples.len();
        if intervals <= INTERVALS as usize / 4 {
            return 0;
        }
        let quarters = [0, 1, 2, 3].map(|quarter| {
            let part = self.samples.range(intervals * quarter / 4..intervals * (quarter + 1) / 4);
            part.fold(Sums::default(), |all, (_, sums)| all.plus(*sums))
        });
        let rises = quarters.array_windows().map(|[from, to]| {
            // Both differences of means are multiplied by both counts, so nothing is rounded.
            let between = |figure: fn(&Sums) -> u128| (figure(to) * from.count).saturating_sub(figure(from) * to.count);
            between(|sums| sums.values).saturating_mul(time.as_millis()) / between(|sums| sums.times_ms).max(1)
        });
        rises.min().map_or(0, |rise| rise.try_into().unwrap_or(u64::MAX))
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
