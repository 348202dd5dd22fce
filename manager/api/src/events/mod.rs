//! Reads the sequence of events for a scope: from the record, which has the newest events, and from this node's journal.
//! `routes::events` and `routes::event_stream` serve it, and the daemon delivers it to webhooks.

mod feed;
mod filter;
mod read;

#[cfg(test)]
pub(crate) use feed::CROWD;
pub(crate) use feed::{Feed, Frame, has_quorum, let_failover_pass};
pub use filter::{EventFilter, parse_kinds};
pub use read::read_after;
pub(crate) use read::{oldest_in, read_forward, read_last};
