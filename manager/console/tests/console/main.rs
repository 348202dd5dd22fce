//! The console's pages and forms, on a fake node.

#![expect(clippy::unwrap_used, reason = "a test that panics has failed, which is what it should do then")]

mod actions;
mod browser;
mod cluster;
#[path = "../../examples/sample-console/deployment.rs"]
mod deployment;
#[path = "../../examples/sample-console/failover.rs"]
mod failover;
mod first_jobs;
mod html;
mod login;
mod overview;
