//! `pgstead queries`, as it is typed.

use clap::{Args, Subcommand};

#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct QueriesArgs {
    #[command(subcommand)]
    pub command: Option<QueriesCommands>,
    /// Name or id
    #[arg(value_name = "CLUSTER", required = true)]
    pub name: Option<String>,
    /// Ask this member instead of the leader
    #[arg(long, value_name = "MEMBER")]
    pub member: Option<String>,
    /// Show the statements with the most execution time, from pg_stat_statements
    #[arg(long)]
    pub top: bool,
}

#[derive(Subcommand, Clone, Debug)]
pub enum QueriesCommands {
    /// Cancel a query, or end its backend
    Cancel(CancelArgs),
}

#[derive(Args, Clone, Debug)]
pub struct CancelArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// The backend's process id, from `pgstead queries`
    pub pid: u32,
    /// Look for the query on this member instead of the leader
    #[arg(long, value_name = "MEMBER")]
    pub member: Option<String>,
    /// End the backend: its client loses the connection, and its transaction is rolled back
    #[arg(long)]
    pub end: bool,
    /// Refuse unless the backend has this `started_at`, from the JSON output of `pgstead queries`
    #[arg(long, value_name = "TIME")]
    pub started: Option<String>,
    /// Show the query and the effect, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}
