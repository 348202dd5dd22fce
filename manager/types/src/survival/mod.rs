//! Zones and regions that fail as a whole, and what the loss of one does to a cluster.

mod failure_domain;
mod loss_forecast;

pub use failure_domain::{Place, Survive};
pub use loss_forecast::{Host, LossEffect, Part, Spread};
