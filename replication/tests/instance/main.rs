//! Real Postgres instances: one program for all of them, since each program is linked for itself.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "../support/mod.rs"]
mod support;

mod copied_slots;
mod dumps;
mod forks;
mod guard;
mod health;
mod lease;
mod life;
mod links;
mod log_apart;
mod logical;
mod neighbours;
mod objects;
mod own_sessions;
mod places;
mod promise;
mod rejoin;
mod session_memory;
mod sessions;
mod slots;
mod streaming;
mod take_log;
