//! The arguments of `pgstead address`.

use clap::{ArgGroup, Args, Subcommand, value_parser};
use std::net::{IpAddr, Ipv4Addr};

#[derive(Subcommand, Clone, Debug)]
pub enum AddressCommands {
    /// Let the gateways serve all clusters on one more IP address, or replace the DNS names of such an address
    Add(AddAddressArgs),
    /// List the shared addresses, and the nodes that hold them
    List,
    /// Take a shared address away; its clients are disconnected
    Remove {
        /// The address's name
        name: String,
    },
    /// Print the configuration with which BIRD 2 announces anycast addresses from a host
    Bird(BirdArgs),
}

#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("kind").required(true).args(["anycast", "floating"])))]
pub struct AddAddressArgs {
    /// A name for the address
    pub name: String,
    /// A free IP address
    pub address: IpAddr,
    /// Let every healthy gateway hold the address, so that a routing daemon announces it
    #[arg(long)]
    pub anycast: bool,
    /// Let one gateway on the address's IPv4 subnet hold it, and announce it by ARP
    #[arg(long)]
    pub floating: bool,
    /// A DNS name under which clients dial the address, for the certificates; may be repeated
    #[arg(long = "name", value_name = "DNS_NAME")]
    pub dns_names: Vec<String>,
    /// Do not wait until a gateway holds the address
    #[arg(long)]
    pub no_wait: bool,
}

#[derive(Args, Clone, Debug)]
pub struct BirdArgs {
    /// The names of the anycast addresses
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
    /// The address of a router on the host's subnet; may be repeated
    #[arg(long = "neighbor", value_name = "ADDRESS", required = true)]
    pub neighbors: Vec<IpAddr>,
    /// The AS number of the host
    #[arg(long = "as", value_name = "NUMBER", value_parser = value_parser!(u32).range(1..))]
    pub own_as: u32,
    /// The AS number of the routers
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u32).range(1..))]
    pub peer_as: u32,
    /// The host's BGP identifier [default: BIRD takes the host's lowest IPv4 address]
    #[arg(long, value_name = "ADDRESS")]
    pub router_id: Option<Ipv4Addr>,
    /// Leave BFD out, for a router without it. A silent host is then withdrawn after 9 s instead of 0.9 s
    #[arg(long)]
    pub no_bfd: bool,
}
