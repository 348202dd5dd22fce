//! The time axis of a series: how often samples are taken, how long they are kept, and the steps of an answer.

use pgstead_types::WallTime;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A sample is taken at each multiple of this since 1970, so the samples of all nodes share one axis.
pub const FINE_SECONDS: u32 = 10;
pub const FINE_KEPT_SECONDS: u32 = 24 * 3600;
pub const COARSE_SECONDS: u32 = 300;
pub const COARSE_KEPT_SECONDS: u32 = 14 * 24 * 3600;
pub const STEPS_MAX: u32 = 2000;

/// The default step is the first of these that gives about as many values as a chart has room for.
const USUAL_STEPS_SECONDS: [u32; 7] = [10, 30, 60, 300, 900, 1800, 3600];
const USUAL_STEPS_MAX: i64 = 360;
/// A sample may take 2 s. A series that included it earlier would end in a false gap.
const SETTLE_MS: i64 = 3000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grid {
    /// A multiple of the step.
    pub from: WallTime,
    pub step_seconds: u32,
    pub steps: u32,
}

impl Grid {
    /// The steps that cover the range, as far as samples are kept. `step` is rounded up to the resolution that is kept for `since`.
    pub fn covering(since: WallTime, until: WallTime, step: Option<Duration>, now: WallTime) -> Result<Self, String> {
        if since > until {
            return Err(format!("since ({since}) is after until ({until}); expected an earlier time"));
        }
        let ago = |seconds: u32| now.0 - i64::from(seconds) * 1000;
        let until = until.0.clamp(ago(COARSE_KEPT_SECONDS), now.0 - SETTLE_MS);
        let since = since.0.clamp(ago(COARSE_KEPT_SECONDS), until);
        let kept = if since < ago(FINE_KEPT_SECONDS) { COARSE_SECONDS } else { FINE_SECONDS };
        let step_seconds = match step {
            None => {
                let suits =
                    |step: &u32| *step >= kept && (until - since) / (i64::from(*step) * 1000) <= USUAL_STEPS_MAX;
                USUAL_STEPS_SECONDS.into_iter().find(suits).unwrap_or(3600)
            }
            Some(step) => match u32::try_from(step.as_secs()) {
                Ok(seconds @ 1..=FINE_KEPT_SECONDS) => seconds.next_multiple_of(kept),
                _ => return Err("the step is out of range; expected 10s to 1d".to_string()),
            },
        };
        let step_ms = i64::from(step_seconds) * 1000;
        let (first, last) = (since.div_euclid(step_ms), until.div_euclid(step_ms));
        match u32::try_from(last - first + 1) {
            Ok(steps @ ..=STEPS_MAX) => Ok(Self { from: WallTime(first * step_ms), step_seconds, steps }),
            _ => Err(format!(
                "the range has {} steps of {step_seconds} s; expected at most {STEPS_MAX}. Choose a longer step or a shorter range",
                last - first + 1
            )),
        }
    }

    /// The start of each step.
    pub fn times(self) -> impl Iterator<Item = WallTime> {
        let step = Duration::from_secs(self.step_seconds.into());
        (0..self.steps).map(move |index| self.from.plus(step * index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NOW: WallTime = WallTime(1_800_000_005_000);

    fn last(seconds: i64, step: Option<u64>) -> Result<(u32, u32), String> {
        let grid = Grid::covering(WallTime(NOW.0 - seconds * 1000), NOW, step.map(Duration::from_secs), NOW)?;
        Ok((grid.step_seconds, grid.steps))
    }

    #[test]
    fn the_step_suits_the_range_and_what_is_kept() {
        assert_eq!(last(900, None), Ok((10, 91)));
        assert_eq!(last(3600, None), Ok((10, 361)));
        assert_eq!(last(86_400, None), Ok((300, 289)));
        assert_eq!(last(400 * 86_400, None), Ok((3600, 337)));
        assert_eq!(last(0, None), Ok((10, 1)));
        assert_eq!(last(600, Some(15)), Ok((20, 31)));
        assert_eq!(last(2 * 86_400, Some(10)), Ok((300, 577)));
        assert!(last(86_400, Some(10)).unwrap_err().contains("longer step"));
        assert!(last(60, Some(0)).is_err() && last(60, Some(u64::MAX)).is_err() && last(-1, None).is_err());
    }

    proptest! {
        #[test]
        fn any_range_gives_a_bounded_grid_in_the_past(one in any::<i64>(), other in any::<i64>(), back in 0..2_000_000_000_i64) {
            for (since, until) in [(one.min(other), one.max(other)), (NOW.0 - back, NOW.0)] {
                let grid = Grid::covering(WallTime(since), WallTime(until), None, NOW).unwrap();
                prop_assert!((1..=362).contains(&grid.steps) && grid.times().all(|time| time < NOW));
            }
        }
    }
}
