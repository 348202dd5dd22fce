//! `pgstead cluster recover`, as it is typed.

use super::backups::TargetArgs;
use super::common::WaitArgs;
use clap::Args;

#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("what").multiple(true).args(["undo", "table", "schema", "database"]))]
pub struct RecoverArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Undo an accident in place, and keep later work. Give an id from `backup find` for a loss with its run, or an XID for one transaction
    #[arg(long, value_name = "LOSS|XID", conflicts_with_all = ["table", "schema", "database", "before_drop", "target", "new_name", "into_schema"])]
    pub undo: Option<pgstead_types::backups::Undone>,
    /// Undo an accident that was undone before. That also takes back later work that has made the same changes
    #[arg(long, requires = "undo")]
    pub again: bool,
    /// Bring this table back, such as orders or sales.orders; may be repeated. Case counts
    #[arg(long, value_name = "NAME")]
    pub table: Vec<String>,
    /// The schema of the tables. Without --table, bring the whole schema back
    #[arg(long, value_name = "NAME")]
    pub schema: Option<String>,
    /// The database of the tables or the schema. Alone, bring the whole database back [default: that of the drop or the loss, or else the cluster's own]
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// Take the data from just before its newest drop, or from before the run of transactions that the drop is part of
    #[arg(long, requires = "what", conflicts_with = "target")]
    pub before_drop: bool,
    #[command(flatten)]
    pub target: TargetArgs,
    /// Give the table, the schema or the database this name
    #[arg(long = "as", value_name = "NAME", requires = "what", conflicts_with = "into_schema")]
    pub new_name: Option<String>,
    /// Put the tables into this schema, which is created if it is missing
    #[arg(long, value_name = "SCHEMA", requires = "what")]
    pub into_schema: Option<String>,
    /// Restore from this repository [default: one that reaches the target]
    #[arg(long, requires = "what")]
    pub repository: Option<String>,
    /// Show what would come back, what would not, and the time and space needed. With --undo, it also counts the rows and shows some
    #[arg(long, requires = "what")]
    pub dry_run: bool,
    /// Cancel the recovery in progress. The cluster is unchanged
    #[arg(long, conflicts_with_all = ["what", "target", "no_wait", "timeout"])]
    pub cancel: bool,
    /// Accepted for scripts; this command asks nothing
    #[arg(long, hide = true)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}
