//! What this node tells the controller and Prometheus.

mod health_metrics;
pub mod metrics;
pub mod report;
pub mod software;
