//! A node's work for backups. The leader's node has a `Keeper` for each repository of a cluster. Its tasks send WAL (`send_wal`), take
//! backups (`take_backup`) and expire them (`schedule`). Every member keeps WAL for the repositories (`slots`).

mod accident;
mod before_sleep;
mod build_standby;
pub mod carrier;
mod copy_files;
pub mod detached_threads;
mod ended;
pub mod feed_head;
mod fill_wal_gap;
mod handover;
pub mod jobs;
pub mod peer_requests;
mod restore_upgraded;
mod restoring;
pub mod resumed_copy;
mod schedule;
mod send_wal;
mod serve_peer_requests;
mod shared_task_state;
mod shortcuts;
mod slots;
mod spec_copy;
mod standby_access;
mod state;
pub mod status;
mod supervise;
pub mod table_recovery;
mod take_backup;

pub use serve_peer_requests::serve;
pub use state::Backups;
pub use supervise::supervise;
