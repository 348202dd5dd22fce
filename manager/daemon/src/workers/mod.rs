//! The nodes of a large deployment that hold only an excerpt of the record (`docs/decisions/0118-keepers-and-workers.md`).
//!
//! On a keeper, `fan_out` streams the changes. On a worker, `subscription` receives them, `saved_excerpt` has them on disk, and
//! `pass_requests` hands the API and the console to a keeper. On the controller, `take_reports` reads their reports.

mod broadcast_pace;
mod catch_up;
pub mod fan_out;
pub mod pass_requests;
pub mod saved_excerpt;
pub mod subscription;
pub mod take_reports;
