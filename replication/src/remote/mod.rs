//! Reaches a Postgres server that this node does not run: by SQL, and through libpq for Postgres' own programs.

mod connection;
mod conninfo;
mod error;
mod tls;
mod wal_sender;

pub use connection::{Remote, quote_identifier, quote_literal};
pub use conninfo::{conninfo, conninfo_word, write_conninfo};
pub use error::RemoteError;
