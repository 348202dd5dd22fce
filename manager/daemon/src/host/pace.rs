//! Lets the daemon's periodic checks wake together. On an idle node, waking a thread costs more than most checks do.

use pgstead_types::Tick;
use std::time::Duration;

/// Sleeps until the clock reaches the next multiple of `period`, so for `period` at most.
pub async fn next_beat(period: Duration) {
    let passed_ns = u128::from(Tick::now().as_nanos()) % period.as_nanos().max(1);
    tokio::time::sleep(period.saturating_sub(Duration::from_nanos(passed_ns as u64))).await;
}
