//! Replication slots: the physical slots of members, placeholders, and copies of logical slots.

pub mod follower_slots;
pub mod logical;
pub mod member_slots;
pub mod placeholder_slots;
pub mod slot_report;
pub mod standby_slots;
