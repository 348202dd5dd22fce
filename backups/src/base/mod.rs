//! Takes a base backup: selects the files, copies what has changed, and publishes the manifest.

mod changes;
pub mod copy;
mod earlier;
pub mod files;
pub mod publish;
pub mod source;
mod vanished;
