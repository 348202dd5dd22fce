//! Assessments of a member or a cluster that several situations need, such as whether a standby has caught up. They do not change the
//! record.

pub mod candidate;
pub mod health;
pub mod leader_lost;
pub mod lease;
pub mod lost_or_drained;
pub mod promising;
pub mod proven;
pub mod reach;
pub mod rebuild;
pub mod recovered;
pub mod slots;
pub mod software;
pub mod streaming;
pub(crate) mod survival;
