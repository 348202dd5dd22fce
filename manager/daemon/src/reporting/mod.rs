//! What this node tells the controller and Prometheus.

pub mod members;
pub mod metrics;
pub mod report;
pub mod round_trips;
pub mod software;
