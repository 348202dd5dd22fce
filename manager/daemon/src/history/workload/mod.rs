//! The history of what a member's sessions wait for, and of its statements. A member whose sessions are idle costs no query and no write.
//!
//! `watch` makes a step from Postgres' answers, `files` keeps it, and `findings` tells of a trouble that lasts.

pub mod files;
mod findings;
mod level;
mod pile_up;
mod statements;
mod texts;
mod watch;

pub use watch::{Moment, WorkloadWatch};
