//! The options that many commands share.

use clap::{Args, ValueEnum};
use pgstead_api::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

/// Options of every command.
#[derive(Args, Clone, Debug, Default)]
pub struct GlobalArgs {
    /// The file with the servers, the CA and the admin token [default: ~/.config/pgstead/profile.json]
    #[arg(long, global = true, env = "PGSTEAD_PROFILE", value_name = "FILE", help_heading = "Global options")]
    pub profile: Option<PathBuf>,
    /// Tables for people, or the API's JSON for programs
    #[arg(long, global = true, value_enum, default_value_t, value_name = "FORM", help_heading = "Global options")]
    pub output: Output,
}

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Output {
    #[default]
    Table,
    Json,
}

/// Whether and how long to wait for long work.
#[derive(Args, Clone, Copy, Debug)]
pub struct WaitArgs {
    /// Start the operation and do not wait for it to finish
    #[arg(long, conflicts_with = "timeout")]
    pub no_wait: bool,
    /// How long to wait, such as 30s or 1h; the operation continues after a timeout
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "15m")]
    pub timeout: Duration,
}

pub(super) fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_string(), value.trim().to_string())),
        _ => Err("expected NAME=VALUE, such as max_connections=200".to_string()),
    }
}
