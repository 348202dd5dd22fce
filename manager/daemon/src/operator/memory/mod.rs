//! What the controller remembers of requests that take a while. A new controller starts without it.

pub mod drains;
pub mod drills;
pub mod forks;
pub mod rollbacks;
