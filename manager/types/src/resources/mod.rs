//! CPU, memory, disk and network: what a node offers, what a member reserves, and what both use.

mod capacity;
mod figures;
mod peaks;
mod usage;

pub use crate::spec_values::cpus::{BadCpus, CPUS_MAX, CPUS_MIN, Cpus};
pub use capacity::{NodeCapacity, Reservation, Shortage};
pub use figures::{Figures, Permille};
pub use peaks::{HalfHour, Peak};
pub use usage::{Averages, MemberUsage, NodeUsage};
