//! The operator's requests. Each request is checked here, and becomes a change of the record.

pub mod access_tokens;
mod admit_edges;
pub mod admit_nodes;
mod audit;
pub mod backups;
pub mod certificates;
pub mod client_rules;
mod client_sessions;
pub mod forking;
mod gateway_sessions;
mod home_regions;
pub mod in_progress;
mod lacking_software;
pub mod leader_changes;
pub mod lock_out;
pub mod move_members;
mod network;
pub mod new_cluster;
pub mod node_backend;
pub mod objects;
pub mod place_members;
mod projects;
pub mod queries;
pub mod rollback;
mod server_names;
pub mod settings_change;
mod webhooks;
