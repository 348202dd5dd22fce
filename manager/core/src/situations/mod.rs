//! One file for each situation that a cluster can be in. Each turns the record and the nodes' reports into a plan.

pub mod cascade;
pub mod change_leader;
pub mod commits;
pub mod cut_off;
pub mod deletion;
pub mod election;
pub mod fetch;
pub mod forced;
pub mod members;
pub mod moving;
pub mod new_epoch;
pub mod objects;
pub mod overrides;
pub mod promotion;
pub mod record_behind;
pub mod restart;
pub mod schedule;
pub mod settings;
pub mod steady;
pub mod switchover;
pub mod switchover_check;
pub mod sync_set;
pub mod takes_place;
pub mod trash;
