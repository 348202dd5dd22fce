//! Reads and tables that several pages have in common.

pub(super) mod cluster_table;
pub(super) mod commits;
pub(super) mod listing;
pub(super) mod resources;
pub(super) mod windows;
