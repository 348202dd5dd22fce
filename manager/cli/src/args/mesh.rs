//! The commands of `pgstead mesh`.

use super::common::WaitArgs;
use clap::Subcommand;

#[derive(Subcommand, Clone, Debug)]
pub enum MeshCommands {
    /// Send the traffic between nodes through WireGuard, or change the MTU. Every pair proves its tunnel first, and no
    /// session ends. Each node needs a section `[mesh]` in its node.toml
    #[command(after_help = "Examples:\n  pgstead mesh enable\n  pgstead mesh enable --network 10.77.0.0/16 --mtu 1420")]
    Enable {
        /// A private IPv4 network of size /16 that no host uses [default: 10.77.0.0/16]
        #[arg(long, value_name = "NETWORK")]
        network: Option<String>,
        /// The size of the largest packet inside the mesh [default: the present value, or 1280]
        #[arg(long, value_name = "BYTES")]
        mtu: Option<u16>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Send the traffic between nodes the ordinary way again, and remove the devices. No session ends
    Disable {
        /// Disable the mesh even if nodes will not reach each other without it
        #[arg(long)]
        force: bool,
    },
    /// Show the mesh's nodes, and the path of each pair
    Show,
}
