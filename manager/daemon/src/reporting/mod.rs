//! Reports this node's state to the controller, and renders the Prometheus metrics.

mod delivery;
pub mod gateway_metrics;
mod health_metrics;
pub mod line_metrics;
pub mod metrics;
pub mod node_metrics;
pub mod renewer;
pub mod report;
pub mod software;
mod stream;
mod thin_lines;
