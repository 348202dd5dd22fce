//! `pgstead dns`, as it is typed.

use clap::Subcommand;

#[derive(Subcommand, Clone, Debug)]
pub enum DnsCommands {
    /// Give every cluster names under a domain, and print the lines that make a resolver ask the nodes
    #[command(after_help = "Example:\n  pgstead dns enable --domain pg.internal")]
    Enable {
        /// The domain; the cluster app gets the name app.DOMAIN
        #[arg(long, value_name = "DOMAIN")]
        domain: String,
    },
    /// Take the names away. Clients that use them cannot connect any more; open sessions go on
    Disable,
    /// Show the domain, the nodes that answer DNS queries, and the lines for resolvers
    Show,
}
