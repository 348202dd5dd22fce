//! The moving averages of one member or host.

use pgstead_types::Tick;
use pgstead_types::resources::{Averages, Figures};
use std::collections::VecDeque;
use std::time::Duration;

const SHORT: Duration = Duration::from_secs(10);
pub const LONG: Duration = Duration::from_secs(300);

/// The sum and the number of the known values of each figure, from `since` on.
#[derive(Default)]
struct Sums {
    since: Tick,
    totals: [u64; Figures::COUNT],
    counts: [u32; Figures::COUNT],
}

impl Sums {
    fn add(&mut self, other: &Self) {
        self.totals.iter_mut().zip(other.totals).for_each(|(total, more)| *total = total.saturating_add(more));
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
    }
}

fn means(parts: &VecDeque<Sums>) -> Figures {
    let mut all = Sums::default();
    parts.iter().for_each(|part| all.add(part));
    Figures::from_array(std::array::from_fn(|place| {
        let count = u64::from(all.counts[place]);
        all.totals[place].saturating_add(count / 2).checked_div(count)
    }))
}

#[derive(Default)]
pub struct Windows {
    /// One entry for each sample.
    short: VecDeque<Sums>,
    /// One entry for each 10 s.
    long: VecDeque<Sums>,
}

impl Windows {
    pub fn add(&mut self, at: Tick, sample: Figures) -> Averages {
        let values = sample.to_array();
        let counts = values.map(|value| u32::from(value.is_some()));
        let sample = Sums { since: at, totals: values.map(Option::unwrap_or_default), counts };
        self.short.retain(|part| at.since(part.since) < SHORT);
        self.long.retain(|part| at.since(part.since) < LONG);
        match self.long.back_mut().filter(|last| at.since(last.since) < SHORT) {
            Some(last) => last.add(&sample),
            None => self.long.push_back(Sums { since: at, ..sample }),
        }
        self.short.push_back(sample);
        Averages { short: means(&self.short), long: means(&self.long) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(windows: &mut Windows, seconds: std::ops::Range<u64>, refaults: Option<u64>) -> [Option<u64>; 2] {
        let mut last = Averages::default();
        for second in seconds.step_by(2) {
            last = windows.add(Tick::from_millis(second * 1000), Figures { refaults, ..Figures::default() });
        }
        [last.short.refaults, last.long.refaults]
    }

    #[test]
    fn a_spike_fills_the_short_average_and_leaves_the_long_one_after_five_minutes() {
        let windows = &mut Windows::default();
        assert_eq!(feed(windows, 0..600, Some(0)), [Some(0), Some(0)]);
        assert_eq!(feed(windows, 600..610, Some(3000)), [Some(3000), Some(100)]);
        assert_eq!(feed(windows, 610..900, Some(0)), [Some(0), Some(100)]);
        assert_eq!(feed(windows, 900..910, Some(0)), [Some(0), Some(0)]);
    }

    #[test]
    fn a_gap_is_unknown_and_lowers_no_average() {
        let windows = &mut Windows::default();
        feed(windows, 0..60, Some(500));
        assert_eq!(feed(windows, 60..120, None), [None, Some(500)]);
        assert_eq!(feed(windows, 1000..1002, None), [None, None]);
    }
}
