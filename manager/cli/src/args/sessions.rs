//! `pgstead cluster sessions`, as it is typed.

use clap::Args;

#[derive(Args, Clone, Debug)]
pub struct SessionsArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// End the session with this id, and roll its open transaction back
    #[arg(long, value_name = "ID")]
    pub end: Option<String>,
}
