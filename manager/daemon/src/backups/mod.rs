//! A node's work for backups. The leader's node has a `Keeper` for each repository of a cluster. Its tasks send WAL (`send_wal`), take
//! backups (`take_backup`) and expire them (`schedule`). Every member keeps WAL for the repositories (`slots`).

mod build_standby;
pub mod calls;
mod copy_files;
mod fill_wal_gap;
pub mod jobs;
mod keeper;
mod restoring;
mod schedule;
mod send_wal;
mod serve_calls;
mod slots;
mod spec_copy;
mod state;
pub mod status;
mod supervise;
mod take_backup;
pub mod thread;

pub use serve_calls::serve;
pub use state::Backups;
pub use supervise::supervise;
