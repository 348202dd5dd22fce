//! The controller's decisions: `decide` turns one cluster's record, the nodes' reports and the controller's memory into a plan.
//! It has no I/O, clock or randomness, and runs only on the Raft leader, once per change. A new controller resumes from the record alone.
//!
//! The layers, from the top: `agenda` chooses the clusters to decide about, and `chores` decides the work beside it;
//! `decide` gives the order; `situations` and `placement` make plans; `assessments` answers their questions;
//! `plan` and `memory` hold results; `observed`, `timeouts` and `quorum` are facts and arithmetic. No import goes up.

mod agenda;
mod assessments;
pub mod chores;
mod decide;
mod memory;
mod observed;
mod placement;
mod plan;
mod quorum;
mod rebalance;
mod situations;
mod timeouts;

pub use agenda::{Agenda, ProposalEnd, Turn};
pub use assessments::addresses::address_findings;
pub use assessments::archives::reported_archives;
pub use assessments::evacuation::{Evacuation, evacuation_reason, may_leave, obstacle_to_leaving, request_to_leave};
pub use assessments::evidence::evidence_for;
pub use assessments::extras::{is_early_copy_due, successors};
pub use assessments::following::following_end;
pub use assessments::following::replayed_by;
pub use assessments::formats::{self, sessions_not_kept};
pub use assessments::leader_lost::leader_replaceable_early;
pub use assessments::link_status::LinkStatus;
pub use assessments::missing_backups::backup_findings;
pub use assessments::missing_software::installations_passed_over;
pub use assessments::pause::kept_leader;
pub use assessments::planned_stop::obstacle_to_restart;
pub use assessments::replays::replay_findings;
pub use assessments::room::calc_room;
pub use assessments::slots::slots_just_made;
pub use decide::decide;
pub use memory::Memory;
pub use observed::{Connection, NodeSeen, Observed, Silence, Witness};
pub use placement::{Claim, NoRoom, calc_claims, check_claims};
pub use placement::{
    Facts, NodeFacts, Placed, PlacementError, PlacementRequest, check_regions, is_spread_for, place, voters_to_survive,
    wanted_keepers, wanted_voters,
};
pub use plan::Plan;
pub use quorum::{Missing, electable};
pub use rebalance::{BusyNodes, Rebalancer};
pub use situations::by_hand::check_by_hand;
pub use situations::certificate_stage::{has_stages_left, stage_findings};
pub use situations::cutover::{Cutover, SourceSeen};
pub use situations::drains::drain_findings;
pub use situations::forced_failover::{CandidateSeen, ForcedCheck, check_forced};
pub use situations::handover;
pub use situations::import_plan::{ImportObstacle, ImportPlan, obstacles_since_import, plan_import};
pub use situations::links::{LinkOrder, decide_link, on_job_ended};
pub use situations::lock_out::{Outlook, forecast_lock_out, members_behind_lock_out};
pub use situations::maintenance::{Hosts, SHUTDOWN_TIME_MAX};
pub use situations::minor_upgrade::{minor_findings, running_versions};
pub use situations::notices::NoticeTimes;
pub use situations::rollback::check_accepts_no_clients;
pub use situations::switchover_check::{Overrule, SwitchoverCheck, check_switchover, closest_standby};
pub use situations::upgrade::{could_serve_again, decide_upgrade};
pub use timeouts::Policy;

pub use situations::autoscale::{Autoscaler, ScalingRound};
