//! `pgstead node remove`, and `pgstead exposure` for the work after a break-in.

use clap::{Args, Subcommand};

#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:\n  pgstead node remove db2\n  pgstead node remove db2 --compromised --dry-run\n  \
    pgstead node remove db2 --compromised")]
pub struct RemoveNodeArgs {
    /// Name or id
    #[arg(value_name = "NODE")]
    pub name: String,
    /// Lock the host out at once, because an intruder controls it. Its members count as lost, and every secret is listed
    /// as exposed. The host is never contacted. This also works for a node that was removed before
    #[arg(long)]
    pub compromised: bool,
    /// Show what the removal or the lock-out would do, and change nothing
    #[arg(long, conflicts_with_all = ["yes", "rotate_passwords"])]
    pub dry_run: bool,
    /// Also give every role whose password pgstead keeps a new one. Applications cannot log in until they have it
    #[arg(long, requires = "compromised")]
    pub rotate_passwords: bool,
    /// Skip the confirmation prompt of --compromised. A plain removal asks nothing
    #[arg(long)]
    pub yes: bool,
}

#[derive(Subcommand, Clone, Debug)]
pub enum ExposureCommands {
    /// List the secrets that a locked-out host has held and that are not changed yet, each with its command
    List,
    /// Close an entry whose end pgstead cannot see, such as passwords that were set by SQL
    #[command(
        after_help = "Examples:\n  pgstead exposure done sql_passwords:app\n  pgstead exposure done address:10.0.1.12"
    )]
    Done {
        /// An entry from `pgstead exposure list`, or address:ADDRESS to allow a denied address again
        #[arg(value_name = "ENTRY")]
        entry: String,
    },
}
