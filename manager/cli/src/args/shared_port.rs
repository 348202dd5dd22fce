//! `pgstead shared-port`, as it is typed.

use clap::Subcommand;

#[derive(Subcommand, Clone, Debug)]
pub enum SharedPortCommands {
    /// Open the port on every node and edge. It serves the clusters that have shared_port = true in [gateway]
    #[command(
        after_help = "Example:\n  pgstead shared-port enable\n  pgstead cluster update app --gateway shared_port=true"
    )]
    Enable {
        /// The port; it must be free on every host
        #[arg(long, value_name = "PORT", default_value_t = 5432, value_parser = clap::value_parser!(u16).range(1..))]
        port: u16,
    },
    /// Close the port. Open sessions go on, and each cluster keeps its own ports
    Disable,
    /// Show the port, its clusters, and the host names that choose them
    Show,
}
