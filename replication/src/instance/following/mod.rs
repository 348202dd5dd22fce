//! The Postgres of a standby cluster: the head's copy of its source, its stream, and the comparison of WAL histories.

pub mod adopted_directory;
mod own_wal;
mod shutdown_checkpoint;
pub mod source_check;
mod source_copy;
pub mod source_login;
mod source_tablespaces;
