//! The console's pages and forms, on a fake node.

#![expect(clippy::unwrap_used, reason = "a test that panics has failed, which is what it should do then")]

mod browser;
#[path = "../../examples/sample-console/deployment.rs"]
mod deployment;
mod login;
mod overview;
