//! This host: its configuration, its files, its identity, and the programs that it runs.

pub mod command;
pub mod config;
pub mod files;
pub mod identity;
