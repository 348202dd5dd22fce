//! The commands that run without a daemon.

pub mod adopt;
pub mod backup;
pub mod init_and_join;
pub(crate) mod inject_fault;
mod join_attempts;
pub mod join_edge;
pub mod join_witness;
pub mod make_pool;
pub(crate) mod man_pages;
pub mod recover_access;
pub mod recover_quorum;
pub mod report;
pub mod rotate_luks_key;
mod round_trips;
pub mod shut_down;
