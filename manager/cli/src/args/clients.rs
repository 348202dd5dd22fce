//! `pgstead cluster clients`, as it is typed.

use clap::Args;
use std::net::IpAddr;

#[derive(Args, Clone, Debug)]
pub struct ClientsArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Say whether a client with this address is admitted, and why
    #[arg(long, value_name = "ADDRESS", requires = "role")]
    pub from: Option<IpAddr>,
    /// The role as which that client logs in
    #[arg(long, value_name = "ROLE", requires = "from")]
    pub role: Option<String>,
    /// The database to which it connects [default: the cluster's own]
    #[arg(long, value_name = "DATABASE", requires = "from")]
    pub database: Option<String>,
}
