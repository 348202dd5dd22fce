//! A node's decisions: for each of its members, the next action that brings the member closer to what the record says.
//! The functions are pure and level-triggered, without I/O, clock or memory. The daemon and the simulation execute the actions.

mod action;
mod context;
pub mod copy_source;
pub mod cut_off;
mod decide;
pub mod fair_shares;
mod following;
pub mod grants;
pub mod hand_over;
mod leader;
pub mod lease;
mod promise;
pub mod renewal;
mod standby;
mod upgrade;
pub mod wal_budget;
pub mod wal_watch;

pub use action::Action;
pub use context::Next;
pub use decide::{decide, decide_while_serving};
