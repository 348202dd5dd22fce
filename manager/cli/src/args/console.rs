//! `pgstead console`, as it is typed.

use clap::Args;

#[derive(Args, Clone, Debug)]
pub struct ConsoleArgs {
    /// The port on 127.0.0.1, such as one that `ssh -L` forwards; a free one if absent
    #[arg(long)]
    pub port: Option<u16>,
    /// Only print the link
    #[arg(long)]
    pub no_browser: bool,
}
