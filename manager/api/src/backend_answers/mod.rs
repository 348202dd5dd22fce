//! The values that a `Backend` returns and that views are built from. `backend` re-exports them.

pub(crate) mod checks;
pub(crate) mod finding_list;
pub(crate) mod join_token;
pub(crate) mod observations;
pub(crate) mod rejected;
pub(crate) mod shared_report;
