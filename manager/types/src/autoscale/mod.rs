//! Autoscaling: the bounds in a spec, the chosen size in the record, and the figures behind a choice. `core` makes the choices.

mod bounds;
mod explanation;
mod size;
mod table;
mod trend;

pub use bounds::Bounds;
pub use explanation::{Explanation, Gauge, Load, MemberLoad, MemoryLoad, Posted, Reasoning, Role, Verdict};
pub use size::{Resource, Scaled, ScalingStep, Size};
pub use table::{Autoscale, Mode, Target};
pub use trend::Trend;
