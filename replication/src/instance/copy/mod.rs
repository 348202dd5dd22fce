//! Copies of a data directory: `pg_basebackup`, `pg_rewind`, online copies, safety copies and forks.

pub mod adopt_fork;
pub mod backup_session;
pub mod basebackup;
pub mod checksums;
pub mod foreign_copy;
pub mod linked_tablespaces;
pub mod online_copy;
mod progress;
pub mod rejoin_cost;
pub mod rewind;
pub mod safety_copy;
pub mod set_aside;
pub mod snapshot_wal_check;
pub mod system_identifier;
pub mod unfinished_copy;
