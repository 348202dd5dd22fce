//! Minor upgrades of Postgres and their undo: the request, the controller's steps, and each host's part.

mod begin;
pub mod hosts;
mod steps;
mod versions;
