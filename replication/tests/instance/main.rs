//! Tests of `Instance` on real Postgres servers. They form one test binary, because each additional binary costs a separate link.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

#[path = "../support/mod.rs"]
mod support;

mod alter_system;
mod client_certificates;
mod client_rules;
mod copy_wal;
mod election_promise;
mod failover_risks;
mod forks;
mod guard;
mod health;
mod lease;
mod lifecycle;
mod limits;
mod logical_slot_copies;
mod logical_slot_sync;
mod major_upgrade;
mod management_sessions;
mod micro_vm;
mod other_wal_senders;
mod pg_dumpall;
mod queries;
mod rejoin;
mod replication_slots;
mod reserved_connections;
mod roles_and_databases;
mod session_memory;
mod software_used;
mod statistics;
mod streaming;
mod symlinks;
mod table_recovery;
mod timeline_start;
mod wal_volume;
