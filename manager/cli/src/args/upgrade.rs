//! `pgstead cluster upgrade`, as it is typed.

use super::WaitArgs;
use clap::Args;
use pgstead_api::parse_duration;
use std::time::Duration;

#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("version").multiple(true).args(["to", "image"]))]
pub struct UpgradeArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Upgrade to this major version of Postgres. Repeat the command to watch an upgrade that is under way
    #[arg(long, value_name = "VERSION", value_parser = parse_major, conflicts_with_all = ["undo", "cancel"])]
    pub to: Option<u16>,
    /// Preview. Upgrade to the Postgres of this image, for a cluster that runs from an image. --to may then be left out
    #[arg(long, value_name = "NAME", conflicts_with_all = ["undo", "cancel"])]
    pub image: Option<String>,
    /// With --minor and --image, accept an image with another C library or ICU. Rebuild the indexes on text afterwards
    #[arg(long, requires = "minor", requires = "image")]
    pub allow_collation_change: bool,
    /// Upgrade to the minor version that the hosts have installed or that --image has, by a rolling restart. With --undo, return to the previous one
    #[arg(long, conflicts_with_all = ["to", "cancel", "in_window", "max_pause", "reindex", "accept_data_loss", "online", "way_back"])]
    pub minor: bool,
    /// Upgrade only a fork, and keep it for your tests. The cluster is not changed
    #[arg(long, conflicts_with_all = ["cancel", "in_window", "max_pause"])]
    pub rehearse: bool,
    /// Give up, and reopen the cluster, if writes would pause for longer than this [default: 60s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "cancel")]
    pub max_pause: Option<Duration>,
    /// Rehearse and copy now, but pause in the cluster's next maintenance window
    #[arg(long, conflicts_with_all = ["undo", "cancel"])]
    pub in_window: bool,
    /// Rebuild the indexes whose collation has changed, within the pause
    #[arg(long, conflicts_with_all = ["undo", "cancel"])]
    pub reindex: bool,
    /// Keep serving during pg_upgrade, and catch up by logical replication. For schemas with many tables
    #[arg(long, requires = "version", conflicts_with_all = ["undo", "cancel", "rehearse", "way_back"])]
    pub online: bool,
    /// Keep the old cluster running as a subscriber, so that --undo loses no write. Every table needs a key
    #[arg(long, requires = "version", conflicts_with_all = ["undo", "cancel"])]
    pub way_back: bool,
    /// Go back to the cluster that the last upgrade kept. The current cluster is kept in turn
    #[arg(long, conflicts_with = "cancel")]
    pub undo: bool,
    /// Show what the command would do, such as the changes of the spec that --undo makes, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Accept that clients no longer see the writes since the upgrade
    #[arg(long = "accept-loss", alias = "accept-data-loss", requires = "undo", conflicts_with_all = ["to", "cancel"])]
    pub accept_data_loss: bool,
    /// Cancel the upgrade or rehearsal that is under way. The cluster keeps its version
    #[arg(long, conflicts_with_all = ["no_wait", "timeout"])]
    pub cancel: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

fn parse_major(text: &str) -> Result<u16, &'static str> {
    text.parse().map_err(|_| "expected a major version such as 17; for a minor version, install it and use --minor")
}
