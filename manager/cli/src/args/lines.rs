//! `pgstead network`, as it is typed.

use clap::Args;

#[derive(Args, Clone, Debug)]
pub struct NetworkArgs {
    /// Show each direction between two hosts instead of each pair of regions
    #[arg(long)]
    pub nodes: bool,
}
