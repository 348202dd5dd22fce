//! Routine work that keeps a running member in line with its cluster's spec: certificates, slots, roles, databases, settings and volume size.

pub mod certificates;
pub mod followers;
pub mod lost_counters;
pub mod own_archive;
pub mod recreated_objects;
pub mod refused_sessions;
pub mod replication_slots;
pub mod rest;
pub mod roles_and_databases;
pub mod setting_overrides;
pub mod source_watch;
pub mod upgrade_watch;
pub mod volume_growth;
pub mod warm_cache;
