//! Assessments of a member or a cluster that several situations need, such as whether a standby has caught up. They do not change the
//! record.

pub mod addresses;
pub mod archives;
pub(crate) mod by_hand;
pub mod candidate_ranking;
pub(crate) mod checked_wal;
pub(crate) mod equal_candidates;
pub mod evacuation;
pub mod evidence;
pub(crate) mod extras;
pub mod far_standbys;
pub mod following;
pub mod formats;
pub mod gateways;
pub mod health;
pub mod healthy_since;
pub mod home_regions;
pub mod leader_isolation;
pub mod leader_lost;
pub mod lease;
pub mod link_status;
pub mod missing_software;
pub(crate) mod needed_leader;
pub mod node_roots;
pub mod pause;
pub(crate) mod planned_stop;
pub mod promises;
pub mod rebuild;
pub mod recovered_record;
pub mod replays;
pub(crate) mod room;
pub(crate) mod service;
pub mod slots;
pub mod streaming;
pub(crate) mod zone_survival;
