//! The arguments of `pgstead project`.

use clap::{Args, Subcommand};
use pgstead_types::projects::{QuotaSize, Quotas};

#[derive(Subcommand, Clone, Debug)]
pub enum ProjectCommands {
    /// Create a project
    #[command(after_help = "Examples:\n  pgstead project create shop --clusters 10 --memory 64GB --storage 2TB\n  \
        pgstead access create shop-ci --role owner --project shop")]
    Create {
        /// 1 to 40 lower-case letters, digits and hyphens, beginning with a letter
        name: String,
        #[command(flatten)]
        quotas: QuotaArgs,
    },
    /// List projects with their usage and quotas
    List,
    /// Show a project's quotas, and each cluster's part of them
    Show {
        /// The project's name
        #[arg(value_name = "PROJECT")]
        name: String,
    },
    /// Change a project's quotas. A quota below the usage stops no cluster; it only refuses growth
    #[command(after_help = "Examples:\n  pgstead project update shop --memory 128GB --clusters none")]
    Update {
        /// The project's name
        #[arg(value_name = "PROJECT")]
        name: String,
        #[command(flatten)]
        quotas: QuotaArgs,
    },
    /// Delete a project that has no clusters, and revoke its tokens
    Delete {
        /// The project's name
        #[arg(value_name = "PROJECT")]
        name: String,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args, Clone, Debug)]
pub struct QuotaArgs {
    /// Limit the number of clusters, including forks and kept clusters; none removes the limit
    #[arg(long, value_name = "N", value_parser = count)]
    pub clusters: Option<Limit<u16>>,
    /// Limit the memory of all members together, such as 64GB; none removes the limit. New clusters must then set --memory
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub memory: Option<Limit<QuotaSize>>,
    /// Limit the volumes of all members together, such as 2TB; none removes the limit. New clusters must then set --volume-limit
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub storage: Option<Limit<QuotaSize>>,
    /// Preview. Allow only clusters in containers or microVMs; false ends the rule. Existing plain clusters keep running
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub isolated: Option<bool>,
}

/// A quota as it was typed. `None` is the word `none`.
#[derive(Clone, Copy, Debug)]
pub struct Limit<T>(Option<T>);

impl QuotaArgs {
    pub fn is_empty(&self) -> bool {
        self.clusters.is_none() && self.memory.is_none() && self.storage.is_none() && self.isolated.is_none()
    }

    /// The quotas `held`, with those that were given.
    pub fn over(&self, held: Quotas) -> Quotas {
        Quotas {
            clusters: self.clusters.map_or(held.clusters, |limit| limit.0),
            memory: self.memory.map_or(held.memory, |limit| limit.0),
            storage: self.storage.map_or(held.storage, |limit| limit.0),
            isolated: self.isolated.unwrap_or(held.isolated),
        }
    }
}

fn count(text: &str) -> Result<Limit<u16>, String> {
    let count = (text != "none").then(|| text.parse::<u16>()).transpose();
    count.map(Limit).map_err(|_| "expected a number from 0 to 65535, or none".to_string())
}

fn size(text: &str) -> Result<Limit<QuotaSize>, String> {
    let size = (text != "none").then(|| text.parse::<QuotaSize>()).transpose();
    size.map(Limit).map_err(|why| format!("{why}, or none"))
}
