//! Checks on a running session: whether a commit may be reported as a success, and whether a snapshot is exported.

pub(crate) mod commit_watch;
pub(crate) mod shared_snapshots;
pub(crate) mod transaction;
