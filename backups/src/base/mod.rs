//! Base backups: which files belong to one, how their pages are checked and packed, and the manifest that makes them a backup.

mod changes;
pub mod copy;
mod earlier;
pub mod files;
pub mod manifest;
pub mod pack;
pub mod pages;
pub mod publish;
mod source;
mod vanished;
