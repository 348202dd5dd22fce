//! The data that the record holds about clusters, members, operations and repositories. Only `transitions` changes it.

pub(super) mod by_hand;
pub(super) mod cluster;
pub(super) mod differing;
pub mod event_data;
pub(super) mod extras;
pub mod follower_change;
pub(super) mod following;
pub(super) mod home;
pub(super) mod keepers;
pub(super) mod leadership;
pub(super) mod losses;
pub(super) mod maintenance;
pub(super) mod member;
mod member_rules;
pub mod minor_version;
mod neighbours;
pub mod notices;
pub(super) mod operations;
pub(super) mod pause;
pub(super) mod pending_requests;
pub(super) mod repository;
mod reservation;
pub(super) mod secrets;
pub(super) mod sessions;
pub(super) mod sources;
pub(super) mod table_recovery;
