//! The controller's decisions: `decide(record of one cluster, what is observed, memory) -> plan`. Pure: no IO, no clock,
//! no randomness. It runs on the Raft leader only, once per change; a new controller resumes from the record alone.
//!
//! Its layers, from the top: `decide` gives the order; `situations` and `placement` make plans; `judged` answers their questions;
//! `plan` and `memory` hold results; `observed`, `timeouts` and `quorum` are facts and arithmetic. No import goes up.

mod decide;
mod judged;
mod memory;
mod observed;
mod placement;
mod plan;
mod quorum;
mod situations;
mod timeouts;

pub use decide::decide;
pub use judged::lost_or_drained::{Emptied, emptied, is_being_copied, may_leave, obstacle_to_leaving};
pub use judged::slots::slots_just_made;
pub use memory::Memory;
pub use observed::{Connection, NodeSeen, Observed};
pub use placement::{
    Facts, NodeFacts, Placed, PlacementError, Who, is_spread_for, place, voters_to_survive, wanted_voters,
};
pub use plan::Plan;
pub use quorum::{Missing, electable};
pub use situations::forced::{CandidateSeen, ForcedCheck, check_forced};
pub use situations::switchover_check::{Overrule, SwitchoverCheck, check_switchover, closest_standby};
pub use situations::takes_place::{CLOSED_MAX, PlaceStep, take_place, takes_no_clients};
pub use timeouts::Policy;
