//! Stretches the time limits for Postgres in an emulated guest. A login alone takes a good part of a second there.

use std::sync::OnceLock;
use std::time::Duration;

static FACTOR: OnceLock<u32> = OnceLock::new();

/// Only the init of a guest calls this.
pub fn set(factor: u32) {
    FACTOR.get_or_init(|| factor);
}

pub fn stretch(limit: Duration) -> Duration {
    FACTOR.get().map_or(limit, |factor| limit.saturating_mul(*factor))
}
