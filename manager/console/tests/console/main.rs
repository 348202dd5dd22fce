//! The console's pages and forms, on a fake node.

mod browser;
#[path = "../../examples/sample-console/deployment.rs"]
mod deployment;
mod login;
mod overview;
