//! Forecasts the day on which a pool will be full, from the growth of its last three days.

use pgstead_types::autoscale::Trend;
use pgstead_types::{Bytes, Finding, FindingCode, Tick, WallTime};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Each third of the window has a whole day, so a pool that grows only in working hours has a trend too.
const WINDOW: Duration = Duration::from_secs(3 * 24 * 3600);
/// A week is enough to get a disk.
const WARN_DAYS: u64 = 7;
/// The warning ends at a later date than it begins, so that it does not flap.
const CLEAR_DAYS: u64 = 14;

#[derive(Clone, Debug, Default)]
pub(super) struct FillForecast {
    used: Trend,
    /// The growth per day, and the time at which the pool will be full, if that is soon.
    soon: Option<(Bytes, WallTime)>,
}

impl FillForecast {
    pub fn note(&mut self, used: Bytes, free: Bytes, now: Tick, wall: WallTime) {
        self.used.note(now, used.0, WINDOW);
        let (daily, horizon) = (self.used.rise_in(DAY), if self.soon.is_some() { CLEAR_DAYS } else { WARN_DAYS });
        let hours = free.0.saturating_mul(24).checked_div(daily).filter(|hours| *hours < horizon * 24);
        self.soon = hours.map(|hours| (Bytes(daily), wall.plus(Duration::from_secs(hours * 3600))));
    }

    pub fn finding(&self, pool: &str) -> Option<Finding> {
        let (daily, full_at) = self.soon?;
        // The message has only the day, so that it changes seldom.
        let day: String = full_at.to_string().chars().take("2000-01-01".len()).collect();
        let text = format!(
            "the pool {pool} grows by {daily} a day, and will be full on {day} at that rate; add a disk, or remove unneeded data"
        );
        Some(Finding::warning(FindingCode::PoolFillsSoon, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The message at each hour of 20 days, for a pool of 1,000 GB.
    fn messages(used_gb: impl Fn(u64) -> u64) -> Vec<Option<String>> {
        let mut forecast = FillForecast::default();
        let at_hour = |hour: u64| {
            let (used, time) = (used_gb(hour), Duration::from_secs(hour * 3600));
            forecast.note(
                Bytes(used << 30),
                Bytes((1000 - used) << 30),
                Tick::default() + time,
                WallTime(0).plus(time),
            );
            forecast.finding("nvme").map(|finding| finding.message)
        };
        (0..480).map(at_hour).collect()
    }

    #[test]
    fn steady_growth_is_reported_a_week_ahead_with_its_date() {
        let all = messages(|hour| 2 * hour);
        let (early, late) = all.split_at(500 - 7 * 24 + 1);
        assert!(early.iter().all(Option::is_none));
        assert!(late.iter().all(|text| text.as_ref().unwrap().contains("full on 1970-01-21")), "{late:?}");
    }

    #[test]
    fn growth_in_working_hours_warns_without_a_break_and_one_bulk_load_never() {
        let all = messages(|hour| hour / 24 * 48 + (hour % 24).min(8) * 6);
        assert!(all[400].is_some() && all.iter().skip_while(|text| text.is_none()).all(Option::is_some));
        assert!(messages(|hour| if hour < 100 { 10 } else { 800 }).iter().all(Option::is_none));
    }
}
