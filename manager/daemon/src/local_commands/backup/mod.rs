//! The commands that work on a repository without a deployment.

mod archive;
pub mod expire;
pub mod fetch_to_directory;
