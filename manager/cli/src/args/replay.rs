//! The arguments of `pgstead replay`.

use clap::Subcommand;
use std::net::SocketAddr;

#[derive(Subcommand, Clone, Debug)]
pub enum ReplayCommands {
    /// Open a port on every gateway for an application's HTTP requests, or change the replay with this name
    Add {
        /// A name for the replay
        name: String,
        /// The cluster whose leader the requests follow
        #[arg(long, value_name = "NAME")]
        cluster: String,
        /// The port on which every gateway takes requests
        #[arg(long, value_name = "PORT")]
        port: u16,
        /// One of the application's servers, such as eu=10.0.1.21:3000; may be repeated
        #[arg(long = "backend", value_name = "REGION=ADDRESS", required = true, value_parser = backend)]
        backends: Vec<(String, SocketAddr)>,
    },
    /// List the replays
    List,
    /// Close a replay's port
    Remove {
        /// The replay's name
        name: String,
    },
}

fn backend(text: &str) -> Result<(String, SocketAddr), &'static str> {
    let (region, address) = text.split_once('=').ok_or("expected REGION=ADDRESS, such as eu=10.0.1.21:3000")?;
    let address =
        address.trim().parse().map_err(|_| "expected an IP address with a port, such as eu=10.0.1.21:3000")?;
    Ok((region.trim().to_string(), address))
}
