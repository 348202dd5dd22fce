//! A node's work for backups. The leader's node has a `Keeper` for each repository of a cluster. Its tasks send WAL (`send_wal`), take
//! backups (`take_backup`) and expire them (`schedule`). Every member keeps WAL for the repositories (`slots`).

mod building;
pub mod calls;
mod copying;
mod filling;
pub mod jobs;
mod keeper;
mod restoring;
mod sending;
mod serving;
mod slots;
mod spec_copy;
mod state;
pub mod status;
mod supervise;
mod taking;
pub mod thread;
mod upkeep;

pub use serving::serve;
pub use state::Backups;
pub use supervise::supervise;
