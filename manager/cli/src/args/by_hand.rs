//! The options of the commands for one member, and of `node maintain`.

use super::common::WaitArgs;
use clap::Args;

#[derive(Args, Clone, Debug)]
pub struct MemberActionArgs {
    /// Name or id
    #[arg(value_name = "MEMBER")]
    pub name: String,
    /// Say whether it would begin and what clients would notice, and change nothing
    #[arg(long, conflicts_with = "cancel")]
    pub dry_run: bool,
    /// Cancel this operation if it is under way
    #[arg(long, conflicts_with_all = ["no_wait", "timeout"])]
    pub cancel: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
pub struct MaintainArgs {
    /// Name or id
    #[arg(value_name = "NODE")]
    pub name: String,
    /// The work is done: wait until the host's members are healthy, and free the lock
    #[arg(long, conflicts_with_all = ["cancel", "dry_run"])]
    pub done: bool,
    /// Free the lock at once, whatever the state of the host
    #[arg(long, conflicts_with_all = ["dry_run", "no_wait", "timeout"])]
    pub cancel: bool,
    /// Say whether it would begin and what clients would notice, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}
