//! The commands that run without a daemon.

pub mod backup;
pub mod init_and_join;
pub(crate) mod inject;
pub mod make_pool;
pub mod recover;
pub(crate) mod reference;
pub mod rotate_key;
mod round_trips;
