//! The checks of a running member. Most of them detect one kind of problem and report it as a finding.

pub mod client_rules;
pub mod collations;
pub mod connection_slots;
pub mod cut_off;
pub mod false_wal_sender;
pub mod flushes;
pub mod health_watch;
pub mod huge_pages;
pub mod inherited_prepared;
pub mod limits;
pub mod logins;
pub mod missing_receiver;
pub mod oversized_report;
pub mod postgres_versions;
pub mod process_exit;
pub mod refused_symlinks;
pub mod settings;
pub mod stalled_replay;
pub mod taken_data;
