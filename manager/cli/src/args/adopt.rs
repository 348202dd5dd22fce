//! The arguments of `pgstead cluster adopt`.

use super::create::CreateArgs;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub struct AdoptArgs {
    /// A file with a superuser's connection string, or - for standard input. List every host of the old cluster
    #[arg(long, value_name = "FILE")]
    pub from_file: PathBuf,
    /// This host's configuration of Patroni. For a plain server, give --data-dir instead
    #[arg(long, value_name = "FILE", required_unless_present = "data_dir")]
    pub patroni: Option<PathBuf>,
    /// The data directory of this host's server [default: that of --patroni]
    #[arg(long, value_name = "DIRECTORY")]
    pub data_dir: Option<PathBuf>,
    /// A shell command that stops this host's Patroni, or its plain server, for good. It runs after all checks have passed
    #[arg(long, value_name = "COMMAND")]
    pub stop_source: Option<String>,
    /// Let this superuser log in to the cluster; may be repeated. It can run programs on the members' hosts
    #[arg(long, value_name = "ROLE")]
    pub allow_superuser: Vec<String>,
    /// Accept the differences with these names, as --dry-run lists them; may be repeated. archive-backlog skips the wait
    /// for the archive, and other-host lets --undo begin on a former standby
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = crate::differences::check_name)]
    pub accept: Vec<String>,
    /// Print the spec, what has no counterpart, and every difference and obstacle; change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Stop the whole cluster, and give this host's data directory back. Run it on every host
    #[arg(long, conflicts_with_all = ["dry_run", "stop_source"])]
    pub undo: bool,
    /// With --undo, a shell command that starts this host's Patroni, or its plain server
    #[arg(long, value_name = "COMMAND", requires = "undo")]
    pub start_source: Option<String>,
    /// Skip the confirmation prompt of --undo
    #[arg(long)]
    pub yes: bool,
    /// The program that asks, configures and pauses Patroni
    #[arg(long, value_name = "PROGRAM", default_value = "patronictl")]
    pub patronictl: PathBuf,
    /// The node's configuration
    #[arg(long, value_name = "FILE", default_value = "/etc/pgstead/node.toml", env = "PGSTEAD_CONFIG")]
    pub config: PathBuf,
    #[command(flatten)]
    pub create: CreateArgs,
}
