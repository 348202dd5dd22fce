//! Tests of the crate's public interface, on temporary directories and a registry on loopback.

#![allow(clippy::unwrap_used, reason = "a failed step of a test's setup should panic")]

mod archives;
mod mock_registry;
mod pulls;
mod references;
mod roots;
mod support;
mod transfers;
