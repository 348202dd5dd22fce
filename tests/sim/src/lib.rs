//! The deterministic simulation: the real `core`, `agent` and `consensus` drive a modelled world of machines, disks,
//! networks, Postgres and clients on virtual time. Everything follows from one seed.

pub mod cascade;
pub mod clients;
pub mod clock;
pub mod controller;
mod copy_data;
pub mod coverage;
pub mod daemon;
mod far_members;
pub mod faults;
mod fetch_wal;
pub mod following;
pub mod gateways;
pub mod home;
pub mod hooks;
pub mod invariants;
pub mod lease;
pub mod lock_out;
pub mod lost_hosts;
pub mod machine;
pub mod max_connections;
pub mod members;
pub mod mutant;
pub mod operator;
pub mod overrides;
pub mod pending_operations;
pub mod pool;
pub mod postgres;
pub mod raft;
pub mod regions;
pub mod rng;
pub mod rollback;
pub mod run;
pub mod scenario;
pub mod sessions;
pub mod wal;
pub mod world;
