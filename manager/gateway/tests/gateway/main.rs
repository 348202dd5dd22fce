//! The gateway against a real Postgres, real clients (psql, pgbench, tokio-postgres) and a daemon played by the test.

#![expect(clippy::unwrap_used, reason = "a test that panics has failed, which is what it should do then")]

mod addresses;
mod cancelled_commits;
mod cancels;
mod client_rules;
mod dns;
mod failovers;
mod handover;
mod interrupted_logins;
mod leader_changes;
mod listeners;
mod logging_in_again;
mod near_reads;
mod own_certificate;
mod own_leaves;
mod packets;
mod pair;
mod parking;
mod pipelines;
mod plain_sessions;
mod pooled_logins;
mod pooling;
mod postgres;
mod programs;
mod raw;
mod read_moves;
mod rebinding;
mod replay;
mod replicas;
mod restarts;
mod session_state;
mod sessions;
mod shared_snapshots;
mod switchovers;
mod tunnels;
mod world;
