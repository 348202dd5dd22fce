//! Completes an interrupted copy of a data directory from a running Postgres on another host.
//!
//! The receiver sends a hash of each page that it has, and the sender answers with the pages that differ. So the result is a new base
//! backup, whatever the receiver's directory held before. The caller carries the messages, and holds `pg_backup_start` meanwhile.

mod messages;
mod receive;
mod send;

pub use messages::{Listing, PagesAsked};
pub use receive::{Fetch, finish, receive_data, receive_wal};
pub use send::{list_data, list_wal, send_pages};
