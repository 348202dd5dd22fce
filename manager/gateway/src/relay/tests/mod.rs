//! The relay between in-memory connections, stepped by the test.

mod bench;
mod cancels;
mod examples;
mod model;
mod pipelines;
