//! Stretches the time limits for Postgres in an emulated guest. A login alone takes a good part of a second there.

use std::sync::OnceLock;
use std::time::Duration;

static FACTOR: OnceLock<u32> = OnceLock::new();

/// Only the init of a guest calls this.
pub fn set(factor: u32) {
    FACTOR.get_or_init(|| factor);
}

pub fn is_in_guest() -> bool {
    FACTOR.get().is_some()
}

pub fn stretch(limit: Duration) -> Duration {
    FACTOR.get().map_or(limit, |factor| limit.saturating_mul(*factor))
}

/// The pause of a loop that waits for Postgres. In an emulated guest, such a loop would take the processor from Postgres.
pub async fn pause(usual: Duration) {
    const EMULATED: Duration = Duration::from_millis(100);
    tokio::time::sleep(if FACTOR.get().is_some_and(|factor| *factor > 1) { usual.max(EMULATED) } else { usual }).await;
}
