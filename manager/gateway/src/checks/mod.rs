//! Checks on a running session: whether a commit may be reported as a success, and whether the member is a primary.

pub(crate) mod commit_watch;
pub(crate) mod shared_snapshots;
pub(crate) mod standby_check;
pub(crate) mod transaction;
