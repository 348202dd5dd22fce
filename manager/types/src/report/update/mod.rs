//! Sends a node's report as the difference from the last report that the controller has acknowledged.
//!
//! Messages may be lost, repeated or overtaken. Each one repeats all unacknowledged changes, so the controller can apply it to any report
//! from the acknowledged one on (`docs/decisions/0117-the-controller-works-per-change.md`).

mod encoder;
mod gauges;
mod message;

pub use encoder::ReportEncoder;
pub use gauges::{awaits_positions, calc_gauge_pause};
pub use message::{Applied, NeedsWholeReport, ReportUpdate};

/// The controller's route for a [`ReportUpdate`]. With `?lease=true` the answer may be a lease grant. 409 means [`NeedsWholeReport`].
pub const UPDATE_PATH: &str = "/internal/update";
