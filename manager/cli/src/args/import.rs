//! The arguments of `pgstead cluster import` and `pgstead cluster promote`.

use super::WaitArgs;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub struct ImportArgs {
    /// A file with the source's connection string, or - for standard input. List every host that can be its primary
    #[arg(long, value_name = "FILE", required_unless_present = "finish")]
    pub from_file: Option<PathBuf>,
    /// List every obstacle with its remedy, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Use logical replication: for a managed service, or for an older version. It needs no superuser
    #[arg(long)]
    pub logical: bool,
    /// With --logical, import this database besides the one in the connection string; may be repeated
    #[arg(long, value_name = "NAME", requires = "logical")]
    pub also_database: Vec<String>,
    /// Let this superuser of the source log in to the cluster; may be repeated. It can run programs on the members' hosts,
    /// and a token with the role owner can set its password
    #[arg(long, value_name = "ROLE")]
    pub allow_superuser: Vec<String>,
    /// After the promotion: stop watching the former source, and forget its password
    #[arg(long, conflicts_with_all = ["from_file", "dry_run", "allow_superuser"])]
    pub finish: bool,
}

#[derive(Args, Clone, Debug)]
pub struct PromoteArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// A shell command that stops the source cleanly. It runs on this machine, after all checks have passed
    /// [default: wait for you to stop the source]
    #[arg(long, value_name = "COMMAND")]
    pub stop_source: Option<String>,
    /// Promote although the source is lost or silent. Its commits that have not arrived are lost
    #[arg(long = "accept-loss", alias = "accept-data-loss")]
    pub accept_data_loss: bool,
    /// For a logical import: do not replicate the new writes back to the source
    #[arg(long)]
    pub no_way_back: bool,
    /// Cancel a promotion that is waiting for the source
    #[arg(long, conflicts_with_all = ["stop_source", "accept_data_loss", "no_wait", "timeout"])]
    pub cancel: bool,
    /// Skip the confirmation prompt of --accept-loss
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}
