//! One file for each situation that a cluster can be in. Each turns the record and the nodes' reports into a plan.

pub mod cascade;
pub mod certificate_stage;
pub mod change_leader;
pub mod deletion;
pub mod election;
pub mod fetch_wal;
pub mod forced_failover;
pub mod hanging_commits;
pub mod isolated_leader;
pub mod lock_out;
pub mod move_member;
pub mod new_epoch;
pub mod overridden_settings;
pub mod promotion;
pub mod record_behind;
pub mod remove_members;
pub mod restart;
pub mod roles_and_databases;
pub mod rollback;
pub mod scheduled_switchover;
pub mod settings;
pub mod soft_delete;
pub mod steady_state;
pub mod switchover;
pub mod switchover_check;
pub mod sync_set;
