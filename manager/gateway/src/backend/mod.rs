//! A logged-in connection to a member. The gateway opens it with a client's credential, and sends it requests of its own.

mod answer;
mod connection;
mod opening;

pub use answer::{Answer, CallError};
pub use connection::Backend;
pub use opening::{LoginError, Way, leader_is_standby, log_in};
