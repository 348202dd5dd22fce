//! Tests of access and trust: tokens, the audit, keys, certificates, and rules for clients.

mod audit;
mod ca_rotation;
mod client_rules;
mod directory;
mod lock_out;
mod member_certificates;
mod node_keys;
mod own_certificates;
mod projects;
mod report;
mod secrets;
mod tokens;
