//! The nodes' part in a cluster's history.

pub mod figures;
