//! How the gateway processes of a node and their daemon talk to each other. After an upgrade, several processes run: one accepts
//! connections, and the older ones serve their remaining clients. They are of different builds, so these messages only ever gain fields.

mod requests;
mod slot;
mod status;

pub(crate) use requests::{Request, Siblings, connect, read_message, write_message};
pub use requests::{
    SessionPage, cancel_backend, count_sessions, end_session, limit_bytes, list_sessions, running_pids,
};
pub use slot::Slot;
pub use status::{AddressError, CodeAtLimit, Hello, HiddenState, Stage, Status, socket_for_retired};
