//! What this node needs to run members in containers: their users and root directories, and the filter of their connections.
//! Without an isolated member or an image, nothing here runs after the start of the daemon.

pub mod collation_libraries;
mod egress;
mod filter_rules;
mod surroundings;
mod wireguard;

pub use egress::Egress;
pub use surroundings::Runtimes;
