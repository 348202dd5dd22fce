//! Zones and regions that fail as a whole, and what the loss of one does to a cluster.

mod loss;
mod place;

pub use loss::{Host, LossEffect, Part, Spread};
pub use place::{Place, Survive};
