//! How each command changes the record. `apply` is the entry point, and the other files each handle one subject.

mod access_tokens;
pub(super) mod apply;
mod apply_change;
mod audit;
mod backups;
mod ca_rotation;
mod cascade;
mod create;
mod epoch;
mod lock_out;
pub(super) mod members;
mod moves;
mod node_keys;
pub(super) mod operator_requests;
mod outcome;
mod own_certificate;
pub(super) mod passwords;
mod quorum_recovery;
mod recreated_objects;
mod rollback;
mod setting_overrides;
mod settings;
pub(super) mod soft_delete;
mod sync_set;
mod trust;
mod update_spec;
mod wal_fetch;
