//! What the record keeps about a leader's returns to `leader_regions`. It must outlast a controller, which may fail with the home region.

use crate::ids::OperationId;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// After this time without a return, earlier returns no longer lengthen the wait.
const RETURNS_FORGOTTEN_AFTER: Duration = Duration::from_secs(24 * 3600);
/// The wait before a return doubles at most this often, which makes about an hour.
const DOUBLED_MAX: u32 = 6;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Home {
    /// An operator has chosen a leader outside the first home region. The leader does not return until `leader_regions` is given again.
    pub suspended: bool,
    /// The last switchover whose target an operator named. Its success decides `suspended`.
    pub chosen_by: Option<OperationId>,
    /// The number of returns that began less than a day apart, including those that failed.
    pub returns: u32,
    pub returned_at: WallTime,
}

impl Home {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The number of returns that still count at `now`.
    pub fn recent_returns(&self, now: WallTime) -> u32 {
        if now < self.returned_at.plus(RETURNS_FORGOTTEN_AFTER) { self.returns } else { 0 }
    }

    /// How long a standby at home must have streamed before the next return. `first` is that time for the first return.
    pub fn wait(&self, first: Duration, now: WallTime) -> Duration {
        first.saturating_mul(1 << self.recent_returns(now).min(DOUBLED_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_up_to_a_limit_and_starts_again_after_a_day() {
        let wait = |returns, now| Home { returns, ..Home::default() }.wait(Duration::from_secs(60), now).as_secs();
        assert_eq!([0, 1, 2, 6, u32::MAX].map(|returns| wait(returns, WallTime(1))), [60, 120, 240, 3840, 3840]);
        assert_eq!(wait(5, WallTime(0).plus(RETURNS_FORGOTTEN_AFTER)), 60);
    }
}
