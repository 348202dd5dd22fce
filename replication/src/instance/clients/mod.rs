//! The clients of one Postgres: admitting and disconnecting them, and their roles, passwords, databases and memory limits.

pub mod consumer_role;
pub mod gateway_role;
pub mod imported_roles;
pub mod internal_roles;
pub mod login_check;
pub mod objects;
pub mod open_and_hold;
mod replay_blockers;
pub mod scram_verifiers;
pub mod session_memory;
mod sessions;
pub mod stored_passwords;
pub mod terminate;
pub mod untrusted_sessions;
