//! Webhooks: what the record holds about them, where they may send, and their findings.

pub mod destination;
pub mod findings;
pub mod recorded;
pub mod url;
