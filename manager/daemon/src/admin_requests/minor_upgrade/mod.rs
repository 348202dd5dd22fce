//! Minor upgrades of Postgres and their undo: the request, and each host's part.

mod begin;
pub mod hosts;
mod versions;
