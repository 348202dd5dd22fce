//! Reads the state of a Postgres for the daemon's reports. Only `probe` also acts: it terminates WAL senders that endanger replication.

pub mod addresses;
pub mod collations;
pub mod health;
pub mod probe;
pub mod sessions;
pub mod software_used;
pub mod unlogged_tables;
