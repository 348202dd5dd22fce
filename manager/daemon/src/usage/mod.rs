//! Measures what this node and its members use and wait for (`docs/fleet/resources.md`). It reads only the kernel's files, and sends
//! Postgres no query.
//!
//! `host`, `cgroup` and `processes` read `counters`. `averages` smooths the rates, and `peaks` keeps them for eight days. `measuring` is
//! the task, and `handle` passes its results on.

mod averages;
mod cgroup;
mod counters;
mod findings;
mod handle;
mod host;
mod measuring;
mod member;
mod metrics;
mod peaks;
mod processes;

pub use handle::Usage;
pub use measuring::Measuring;
