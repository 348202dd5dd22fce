//! Reports this node's state to the controller, and renders the Prometheus metrics.

mod health_metrics;
pub mod metrics;
pub mod report;
pub mod software;
