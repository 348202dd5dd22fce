//! `pgstead cluster connection`, as it is typed.

use crate::connection::{Endpoint, Format};
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub struct ConnectionArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Connect as this role; pgstead must know its password [default: the cluster's owner]
    #[arg(long, value_name = "ROLE")]
    pub role: Option<String>,
    /// Connect to this database [default: the cluster's own]
    #[arg(long, value_name = "DATABASE")]
    pub database: Option<String>,
    /// Print only the cluster's CA certificate, for `> ca.pem`
    #[arg(long, conflicts_with_all = ["format", "endpoint", "save", "ca_file"])]
    pub ca: bool,
    /// List the nodes' hosts in the strings, although the cluster has a server name
    #[arg(long)]
    pub hosts: bool,
    /// Print one URI with the hosts of an import's source too. It finds the side that takes writes
    #[arg(long, conflicts_with_all = ["format", "save"])]
    pub with_source: bool,
    /// Put the hosts of this region first, then the nearest others. With a domain, use the region's name
    #[arg(long, value_name = "REGION")]
    pub from_region: Option<String>,
    /// Connect to this name: one of the cluster's server names, a shared address, or a name under the domain
    #[arg(long = "name", value_name = "NAME", conflicts_with = "hosts")]
    pub server_name: Option<String>,
    /// Print one connection string, in the format for this driver or program
    #[arg(long, value_enum, value_name = "FORM")]
    pub format: Option<Format>,
    /// The endpoint that the --format string connects to
    #[arg(long, value_enum, value_name = "END", default_value_t, requires = "format")]
    pub endpoint: Endpoint,
    /// Write the CA and the strings into this directory, in files that only you can read. The strings then name the CA by its absolute path
    #[arg(long, value_name = "DIR")]
    pub save: Option<PathBuf>,
    /// The path of the CA file on the application's host [default: ca.pem]
    #[arg(long, value_name = "FILE", conflicts_with = "save")]
    pub ca_file: Option<PathBuf>,
}
