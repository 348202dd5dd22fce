//! `pgstead autoscale`, and the option `--autoscale` of clusters.

use clap::{ArgGroup, Args, Subcommand};
use pgstead_types::autoscale::Autoscale;
use pgstead_types::memory::MemorySize;
use pgstead_types::resources::Cpus;
use pgstead_types::wait::Wait;

#[derive(Subcommand, Clone, Debug)]
pub enum AutoscaleCommands {
    /// Show a cluster's size, the figures that decide it, and the next step
    Explain {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
    },
    /// Scale by your own figures. They replace the earlier ones and expire, so post them regularly
    #[command(
        group = ArgGroup::new("figures").required(true).multiple(true).args(["load", "cpu", "memory"]),
        after_help = "Example:\n  pgstead autoscale post app --load 1800"
    )]
    Post {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// The load of all standbys together, for a target such as "500 posted"
        #[arg(long, value_name = "N")]
        load: Option<u32>,
        /// The least CPU that each member needs
        #[arg(long, value_name = "CORES")]
        cpu: Option<Cpus>,
        /// The least memory that each member needs, such as 16GB
        #[arg(long, value_name = "SIZE")]
        memory: Option<MemorySize>,
        /// How long the figures count: 1s to 60m [default: 5m]
        #[arg(long, value_name = "TIME")]
        valid_for: Option<Wait>,
    },
}

#[derive(Args, Clone, Debug, Default)]
pub struct AutoscaleKeyArgs {
    /// Set a key of [autoscale], such as readers=0..3, cpu=1..8 or mode=act; may be repeated. KEY=none removes a key, and off removes all
    #[arg(long = "autoscale", value_name = "KEY=VALUE")]
    pub autoscale_keys: Vec<String>,
}

impl AutoscaleKeyArgs {
    /// The table with the given keys changed, or `None` if no key is given.
    pub fn over(&self, held: Autoscale) -> Result<Option<Autoscale>, String> {
        super::table_keys::over("--autoscale", &self.autoscale_keys, held.in_words())
    }
}
