//! The arguments of `pgstead link`.

use super::common::WaitArgs;
use clap::{Args, Subcommand};

#[derive(Subcommand, Clone, Debug)]
pub enum LinkCommands {
    /// Copy tables to another cluster, and keep them current
    Create(CreateLinkArgs),
    /// List the links, including those of imports and upgrades
    List,
    /// Show a link's state, lag and problems
    Show {
        /// Name or id
        link: String,
    },
    /// Compare all rows of both sides
    Verify {
        /// Name or id
        link: String,
    },
    /// Move the writes of a promoted logical import back to its source
    HandBack {
        /// Name or id
        link: String,
        /// Do not ask for confirmation on a terminal
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Stop the replication, and drop its slots. The rows stay
    Remove {
        /// Name or id
        link: String,
        /// Forget the link even if a side cannot be reached. You must then drop its slot there
        #[arg(long)]
        force: bool,
        /// Accepted for scripts; this command asks nothing
        #[arg(long, hide = true)]
        yes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Args, Clone, Debug)]
pub struct CreateLinkArgs {
    /// The cluster that has the rows
    pub from: String,
    /// The cluster that gets them. Its tables must be empty or absent
    pub to: String,
    /// Link only these tables, such as orders,shop.items [default: all]
    #[arg(long, value_name = "TABLES", value_delimiter = ',')]
    pub tables: Vec<String>,
    /// Preview. Send changes in both directions. Each row must be written on one side only
    #[arg(long)]
    pub two_way: bool,
    /// Use this database on both sides [default: each cluster's own]
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// Name the link [default: FROM-TO]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    #[command(flatten)]
    pub wait: WaitArgs,
}
