//! Replaces a gateway process without dropping a client. The new process gets the listening sockets. A TLS session cannot leave its
//! process, so the old one serves its clients until they disconnect (docs/decisions/0086).

mod answers;
mod sockets;
mod succession;

pub use answers::answer_all;
pub use succession::{Succession, TakeOverError};
