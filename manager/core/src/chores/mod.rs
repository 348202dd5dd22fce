//! The controller's chores: its work beside the failover's loop. `list` says when each has work, and `round` what a decision returns.
//! The daemon runs the jobs of a round, and the simulation models them.

mod autoscaling;
mod certificate_stages;
mod drains;
mod drills;
mod extra_standbys;
mod home_regions;
mod job;
mod list;
mod maintenance;
mod minor_upgrades;
mod notices;
mod patience;
mod pauses;
mod promotions;
mod rebalancing;
mod record_format;
mod rollbacks;
mod round;
mod upgrade_forks;

pub use drills::drill_findings;
pub use job::{Answer, Failure, FailureKind, ForkPurpose, Job, Outcome};
pub use list::{ChoreKind, Subject};
pub use maintenance::HAND_OVERS_MAX;
pub use rollbacks::kept_aside_findings;
pub use round::{Decider, LOOK_AGAIN, Level, Round, Seen, Sooner, calc_next_beat};
