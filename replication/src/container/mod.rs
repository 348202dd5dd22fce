//! Containers: a Postgres program gets its own mount and IPC namespaces, a read-only root directory, and its cluster's OS user.
//!
//! A process enters a container itself and does not fork, so the guard stays the postmaster's parent. There is no pid, user or network
//! namespace: pids in SQL must be those in `/proc`, and root must be able to log in by `peer`. See `docs/decisions/0120-containers.md`.

mod description;
mod enter;
mod ownership;
mod root_directory;

pub(crate) use description::{Confinement, below};
pub use description::{Container, ImageRoot};
pub(crate) use enter::enter;
pub use enter::enter_main;
pub use ownership::give_tree;
