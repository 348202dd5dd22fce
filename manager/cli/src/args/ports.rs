//! `pgstead ports`, as it is typed.

use clap::Subcommand;
use pgstead_types::network::ports::PortRange;

#[derive(Subcommand, Clone, Debug)]
pub enum PortsCommands {
    /// Add a range of ports for new clusters. Open it in the firewalls first
    #[command(after_help = "Example:\n  pgstead ports add 20000-25999")]
    Add {
        /// The ports; they must be free on every host
        #[arg(value_name = "FIRST-LAST")]
        range: PortRange,
    },
    /// Show the ranges, and how many ports are free
    Show,
}
