//! Moves a session's messages between its client and its backend, and knows when the backend can be replaced.

mod tap;

pub use crate::connections::signals::{Signal, Signals};
pub use tap::{Answer, Check, Edit, Outcome, Reply, Request, RequestId, Sent, Tap};
