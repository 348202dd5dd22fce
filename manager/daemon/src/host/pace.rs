//! Lets the daemon's periodic checks wake together. On an idle node, waking a thread costs more than most checks do.

use pgstead_types::Tick;
use std::time::Duration;

/// Sleeps until the clock reaches the next multiple of `period`, so for `period` at most.
pub async fn next_beat(period: Duration) {
    tokio::time::sleep(calc_next_beat(period)).await;
}

/// The time until the next multiple of `period`.
pub fn calc_next_beat(period: Duration) -> Duration {
    pgstead_core::chores::calc_next_beat(Tick::now(), period)
}

/// The time until the multiple of `period` that is nearest to one `period` from now, for a measurement that needs time for a rate.
pub fn calc_nearest_beat(period: Duration) -> Duration {
    let next = calc_next_beat(period);
    if next < period / 2 { next + period } else { next }
}
