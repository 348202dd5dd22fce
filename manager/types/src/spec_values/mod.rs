//! The values of a spec that are written as text, such as sizes and schedules. Each file parses, checks and prints one kind.

pub(crate) mod cpus;
pub(crate) mod from_text;
pub mod io_limits;
pub mod maintenance_window;
pub mod members_in;
pub mod memory;
pub(crate) mod placement_weights;
pub mod replace_after;
pub mod size;
pub mod sleep_after;
pub mod snapshot_schedule;
pub mod volume_growth;
pub mod wait;
