//! Where a drill is performed: on `throwaway` nodes of this machine, or on a `real` cluster behind guards. Both are asked through
//! their API (`deployment`).

pub mod address;
pub mod containers;
pub mod deployment;
mod disk;
mod distance;
pub mod helper;
mod network;
pub mod older_copy;
pub mod real;
pub mod scratch;
pub mod source;
pub mod throwaway;
pub mod versions;
pub mod wal_files;
