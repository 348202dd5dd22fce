//! Converts a member's data to a newer major version (`docs/decisions/0104-converting-data-to-a-newer-major.md`).
//!
//! The head runs `prepare` before the pause, and `convert` at the seal. That writes the `delta`, which standbys and restores `apply`.
//! The old leader hands over its logical `slots`. The new leader does the work that must go through the WAL, in `finish`.

mod apply;
mod checks;
mod collations;
mod convert;
mod delta;
mod finish;
mod online;
pub mod outcome;
mod pg_upgrade;
pub mod prepare;
pub mod private_server;
mod quick_programs;
mod seal;
mod session;
pub mod slots;
mod statistics;
mod subscriptions;
mod table_files;
pub mod workspace;
