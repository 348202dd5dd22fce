//! The daemon's side of the gateway: its process, and the routes that it gets.

pub mod process;
pub mod routes;
