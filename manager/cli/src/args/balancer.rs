//! `pgstead balancer`, as it is typed.

use clap::Subcommand;
use pgstead_types::network::balancer::HEALTH_PORT_DEFAULT;
use pgstead_types::spec::clients::Network;

#[derive(Subcommand, Clone, Debug)]
pub enum BalancerCommands {
    /// Answer health checks on every node and edge. The command replaces all earlier options
    #[command(after_help = "Example:\n  pgstead balancer enable --proxy-from 10.0.0.5,10.0.0.6")]
    Enable {
        /// The port for health checks; it must be free on every host. With --host-port, 0 opens none
        #[arg(long, value_name = "PORT", default_value_t = HEALTH_PORT_DEFAULT)]
        health_port: u16,
        /// Take the client's address from the PROXY header of these balancers. They must send one
        #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
        proxy_from: Vec<Network>,
        /// Answer paths without a name, such as Patroni's /primary, for this cluster
        #[arg(long, value_name = "CLUSTER")]
        cluster: Option<String>,
        /// Let this port lead to each host's own member of --cluster, as under Patroni. Only the members' hosts then open the two ports
        #[arg(long, value_name = "PORT", requires = "cluster", value_parser = clap::value_parser!(u16).range(1..))]
        host_port: Option<u16>,
    },
    /// Close the port, and take no PROXY headers. Open sessions go on
    Disable,
    /// Show the port, its paths, and the listed balancers
    Show,
}
