//! The operator's requests. Each request is checked here, and becomes a change of the record.

pub mod backups;
pub mod context;
pub mod forking;
pub mod joining;
pub mod leader_changes;
pub mod memory;
pub mod moving;
pub mod new_cluster;
pub mod objects;
pub mod placing;
pub mod rollback;
pub mod settings_change;
