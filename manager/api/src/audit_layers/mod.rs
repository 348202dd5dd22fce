//! The middleware of the audit. `arrival` sees every request on every node. `changes` sees a changing request on the node that runs it.

pub(crate) mod arrival;
pub(crate) mod changes;
mod repeats;
mod subject;
