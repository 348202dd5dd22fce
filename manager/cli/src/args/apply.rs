//! `pgstead export` and `pgstead apply`, as they are typed.

use super::cluster::RestartAsked;
use super::common::WaitArgs;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub struct ExportArgs {
    /// Export only these clusters, without the tables of projects
    #[arg(value_name = "CLUSTER")]
    pub clusters: Vec<String>,
    /// Export only this project and its clusters
    #[arg(long, value_name = "PROJECT", conflicts_with = "clusters")]
    pub project: Option<String>,
}

#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Examples:\n  pgstead export > prod.toml\n  pgstead apply prod.toml\n  pgstead apply prod.toml --check"
)]
pub struct ApplyArgs {
    /// A file in TOML or JSON, as `pgstead export` writes it; - is standard input
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Do not ask before the changes
    #[arg(long)]
    pub yes: bool,
    /// Show the differences and change nothing. Exit with 7 if there are any
    #[arg(long, visible_alias = "dry-run", conflicts_with = "yes")]
    pub check: bool,
    /// Also delete the clusters that the file lacks, in the projects for which it has a table. They can be undeleted for 24h
    #[arg(long)]
    pub prune: bool,
    /// Accept changes that give up members, durability, backups, isolation or quotas, that widen access, or that both prune and create
    #[arg(long = "accept-loss", alias = "allow-loss")]
    pub allow_loss: bool,
    #[command(flatten)]
    pub consent: super::runtime::RuntimeConsentArgs,
    /// Restart members for settings that need it, a runtime or an image. Otherwise those changes wait for the next restart
    #[arg(long, value_enum, value_name = "WHEN")]
    pub restart: Option<RestartAsked>,
    #[command(flatten)]
    pub wait: WaitArgs,
}
