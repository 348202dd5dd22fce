//! Keeps the archive of a user's `archive_command` complete when the leader changes, and bounds the WAL that waits for it
//! (`docs/decisions/0146-own-archive-command.md`).

pub mod progress;
pub mod stable_paths;
mod status_files;
pub mod take_over;
pub mod upkeep;
