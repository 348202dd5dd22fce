//! The members' history on this node: a sample of each member every 10 s, its server log, and copies from the leaders of this node's
//! standbys. It is kept in bounded files that outlive the member. Nothing here enters Raft, and no decision waits for it.
//!
//! `sampling` writes, `answers` reads, and `asking` collects the answers of several nodes. `store` owns the directory.
//! `workload` adds what the sessions did, in the steps in which any worked.

mod answers;
mod asking;
mod handle;
mod log_copy;
mod log_lines;
mod metrics;
mod parcels;
mod rates;
mod retention;
mod ring;
mod sampling;
mod series;
pub mod server_log;
mod store;
mod workload;

pub use asking::ASK;
pub use handle::History;
pub use log_lines::mask_passwords;
pub use parcels::SEND;
pub use sampling::Sampler;
