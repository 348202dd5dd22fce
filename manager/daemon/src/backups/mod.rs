//! What a node does for backups. A leader's node has a `Keeper` for each repository of the cluster: it sends WAL (`sending`), has
//! backups taken (`taking`) and expires them (`upkeep`). Every member keeps WAL for the repositories (`slots`).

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
