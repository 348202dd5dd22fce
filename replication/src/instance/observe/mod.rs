//! Reads the state of a Postgres for reports and for operators. Five files also act: `probe` terminates WAL senders that endanger
//! replication and keeps a far stream open, `queries` cancels a query on request, `rest` prepares a sleep, `service` completes a smart
//! shutdown, and `statements` creates its extension.

pub mod active_sessions;
pub mod addresses;
pub mod collations;
pub mod dependencies;
pub mod health;
pub mod hot_blocks;
pub mod huge_pages;
pub mod limits;
pub mod probe;
pub mod queries;
pub mod query_text;
pub mod rest;
pub mod service;
pub mod sessions;
pub mod software_used;
pub mod statement_counters;
pub mod statements;
pub mod statistics;
pub mod unlogged_tables;
pub mod version_check;
