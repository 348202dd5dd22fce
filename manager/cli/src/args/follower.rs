//! The arguments of `pgstead follower`, `cluster demote` and `cluster follow`.

use super::common::WaitArgs;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Subcommand, Clone, Debug)]
pub enum FollowerCommands {
    /// Let a standby cluster in another deployment, or a plain Postgres, stream a cluster's WAL
    Add {
        /// The cluster to follow
        cluster: String,
        /// A name for the follower
        name: String,
        /// Write the credentials and a script for plain Postgres into this new or empty directory
        #[arg(long, value_name = "DIRECTORY")]
        save: PathBuf,
    },
    /// List a cluster's followers with their lag
    List {
        /// The cluster's name or id
        cluster: String,
    },
    /// Revoke a follower's certificate, and drop its slots
    Remove {
        /// The cluster's name or id
        cluster: String,
        /// The follower's name
        name: String,
    },
}

#[derive(Args, Clone, Debug)]
pub struct DemoteArgs {
    /// The cluster's name or id
    pub name: String,
    /// The follower that takes over, or the id of a standby cluster that follows the cluster's repository
    #[arg(long, value_name = "FOLLOWER")]
    pub to: String,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
pub struct FollowArgs {
    /// The cluster's name or id
    pub name: String,
    /// The directory that `pgstead follower add` wrote in the source's deployment
    pub directory: PathBuf,
    /// Stop the cluster's writes, and discard its commits that the source lacks
    #[arg(long = "accept-loss", alias = "accept-data-loss")]
    pub accept_data_loss: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}
