//! `pgstead cluster`, as it is typed.

use super::{
    BackupPolicyArgs, ConnectionArgs, IoLimitArgs, PasswordArgs, PlacementArgs, RestoreArgs, TargetArgs, WaitArgs,
};
use clap::{Args, Subcommand, ValueEnum};
use pgstead_api::parse_duration;
use pgstead_types::SnapshotId;
use pgstead_types::growth::VolumeGrowth;
use pgstead_types::memory::{MemorySize, MemoryWanted};
use pgstead_types::placement::PlacementWeights;
use pgstead_types::replacement::ReplaceAfter;
use pgstead_types::schedule::SnapshotSchedule;
use pgstead_types::settings::RestartWhen;
use pgstead_types::size::VolumeSize;
use pgstead_types::slots::WalBudget;
use pgstead_types::spec::{Cascade, Durability};
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Clone, Debug)]
pub enum ClusterCommands {
    /// Create a cluster and wait until it serves
    #[command(after_help = "Examples:\n  pgstead cluster create app\n  pgstead cluster create app --members 5 \
        --sync-replicas 2 --set max_connections=200\n  pgstead cluster create app --file app.toml")]
    Create(CreateArgs),
    /// Make a cluster that begins with the data of another one, as it is now or was at a snapshot, and wait until it serves. It has
    /// passwords, certificates and timelines of its own, no slots, and its subscriptions stand still
    #[command(
        after_help = "Examples:\n  pgstead cluster fork app app-test\n  pgstead cluster fork app app-test --member app-2 \
        --members 3\n  pgstead cluster fork app yesterday --snapshot 0193…"
    )]
    Fork(ForkArgs),
    /// Make a new cluster from backups, as the source was at any moment, and wait until it serves
    #[command(after_help = "Examples:\n  pgstead cluster restore app app-tuesday --at \"2026-12-15 14:03:20+01\"\n  \
        pgstead cluster restore app app-copy --latest --members 3 --dry-run")]
    Restore(RestoreArgs),
    /// Go back to a snapshot, or to any moment in the backups. A cluster is made from it, with as many members, and takes this one's place: name,
    /// connection strings, passwords. Until then this one serves; then it is kept under another name and takes no clients. What was
    /// written after that moment is there alone
    #[command(
        after_help = "Examples:\n  pgstead cluster rollback app --to 0193…\n  pgstead cluster rollback app --at 14:03\n  pgstead cluster rollback app --undo\n  pgstead cluster \
        rollback app --cancel"
    )]
    Rollback(RollbackArgs),
    /// List clusters
    List,
    /// Show one cluster and why it is as it is
    Show {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
    },
    /// Delete a cluster: it is stopped, and can be given back for a day
    #[command(after_help = "Examples:\n  pgstead cluster delete app\n  pgstead cluster undelete app\n  \
        pgstead cluster delete app --now")]
    Delete {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        /// How long it can be given back; up to 90d
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "24h", conflicts_with = "now")]
        keep: Duration,
        /// Remove all its data at once, also of one that was deleted before
        #[arg(long)]
        now: bool,
        /// Do not ask to type the name
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Give back a cluster that was deleted, as it was
    Undelete {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change a running cluster: Postgres settings, the number of members, how many standbys a commit needs, sizes of volumes and more
    #[command(after_help = "Examples:\n  pgstead cluster update app --set work_mem=64MB --unset jit --dry-run\n  \
        pgstead cluster update app --set shared_buffers=4GB --restart now\n  pgstead cluster update app --members 5 --sync-replicas 2\n  \
        pgstead cluster update app --durability available\n  pgstead cluster update app --slot-wal-budget 20GB\n  pgstead cluster update app --volume-size 400GB --volume-limit 1TB")]
    Update(UpdateArgs),
    /// Restart every member, standbys first, one at a time
    Restart {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        /// Do it in the next maintenance window of the cluster's spec
        #[arg(long, conflicts_with_all = ["no_wait", "timeout"])]
        in_window: bool,
        /// Take back a restart that waits for the maintenance window
        #[arg(long, conflicts_with_all = ["in_window", "no_wait", "timeout"])]
        cancel: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Change the leader in a planned way; nothing acknowledged is lost
    #[command(
        after_help = "Examples:\n  pgstead cluster switchover app --dry-run\n  pgstead cluster switchover app --to \
        app-2 --at 2026-11-29T02:00:00Z\n  pgstead cluster switchover app --in-window\n  pgstead cluster switchover app --undo"
    )]
    Switchover(SwitchoverArgs),
    /// Make a member lead although too few can promise that nothing is lost: shows what may be lost, and does it only
    /// with --accept-data-loss
    Failover(FailoverArgs),
    /// Print connection strings, with the password
    #[command(
        after_help = "Examples:\n  pgstead cluster connection app\n  pgstead cluster connection app --save /etc/app/db\n  \
        pgstead cluster connection app --format jdbc --ca-file /etc/app/ca.pem\n  pgstead cluster connection app --format env \
        --endpoint read-only\n  pgstead cluster connection app --role reporter --database shop"
    )]
    Connection(ConnectionArgs),
    /// Give a role a new password, or record one that was changed by SQL
    #[command(
        after_help = "Examples:\n  pgstead cluster password app --rotate\n  pgstead cluster password app --role reporter --rotate\n  \
        pgstead cluster password app --take-over"
    )]
    Password(PasswordArgs),
}

#[derive(Args, Clone, Debug)]
pub struct SwitchoverArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// The member to lead next; the closest standby if absent
    #[arg(long, value_name = "MEMBER")]
    pub to: Option<String>,
    /// Show everything that blocks it, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Begin at this time, in RFC 3339 with an offset; given up if it cannot begin within 5 minutes
    #[arg(long, value_name = "TIME", conflicts_with_all = ["dry_run", "timeout"])]
    pub at: Option<String>,
    /// Begin in the next maintenance window of the cluster's spec, and not outside of it
    #[arg(long, conflicts_with_all = ["at", "dry_run", "timeout"])]
    pub in_window: bool,
    /// Take back one that was asked for later
    #[arg(long, conflicts_with_all = ["to", "at", "in_window", "undo", "overrule", "dry_run", "timeout"])]
    pub cancel: bool,
    /// Back to the leader before the last switchover
    #[arg(long, conflicts_with = "to")]
    pub undo: bool,
    /// Go on in spite of warnings, such as long transactions that it will end
    #[arg(long)]
    pub overrule: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
pub struct FailoverArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// The member to lead: of those that are here, the one whose log reaches farthest
    #[arg(long, value_name = "MEMBER")]
    pub to: String,
    /// Give up acknowledged commits that only the missing members have
    #[arg(long)]
    pub accept_data_loss: bool,
    /// Do not ask to type the name
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
pub struct CreateArgs {
    /// 1 to 40 lower-case letters, digits and hyphens, beginning with a letter
    pub name: String,
    /// Members in all, the leader counted: 1 to 7 [default: 3]
    #[arg(long, value_name = "N")]
    pub members: Option<u8>,
    /// Standbys that must have a commit on disk before it is acknowledged [default: 1; 0 for one member, and where durability is asynchronous]
    #[arg(long, value_name = "K")]
    pub sync_replicas: Option<u8>,
    /// strict: commits wait while fewer standbys than that are there. available: after a moment they go on with fewer, at last
    /// with the leader alone, and say so. asynchronous: they never wait, and a failover may lose what no standby had yet, and
    /// says how much [default: strict]
    #[arg(long, value_name = "HOW", value_parser = durability)]
    pub durability: Option<Durability>,
    /// zone: outside the leader's zone one standby of a zone streams from the leader and feeds those beside it, as far as the
    /// sync set keeps one standby more than a commit needs. none: the leader feeds everybody [default: none]
    #[arg(long, value_name = "HOW", value_parser = cascade)]
    pub cascade: Option<Cascade>,
    /// The database made for the application [default: app]
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// The role that owns it and logs in with a password [default: app]
    #[arg(long, value_name = "NAME")]
    pub owner: Option<String>,
    /// A Postgres setting; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    pub set: Vec<(String, String)>,
    /// Memory for each member, such as 8GB. Postgres settings follow from it, unless they are set, and a member that uses more is slowed down
    /// [default: settings for a quarter of what its hosts have left, and no limit]
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<MemorySize>,
    /// When planned work may disturb clients, in UTC, such as "Sun 02:00-04:00"
    #[arg(long, value_name = "WINDOW")]
    pub maintenance_window: Option<String>,
    /// How much log a replication slot may keep on the leader before it is lost, the one furthest behind first: a size such as
    /// 8GB, or auto, a share of the room on the volume [default: auto]
    #[arg(long, value_name = "SIZE")]
    pub slot_wal_budget: Option<WalBudget>,
    /// A role for consumers of logical slots: change data capture, subscriptions. Slots survive a change of leader: from Postgres 17
    /// on those made with failover => true, before that those made before the last start of the standbys
    #[arg(long)]
    pub logical_replication: bool,
    /// How large members' volumes are made, such as 200GB; of pools of driver lvm [default: what the pool says]
    #[arg(long, value_name = "SIZE")]
    pub volume_size: Option<VolumeSize>,
    /// Let a volume that has become nearly full grow by itself, up to this size
    #[arg(long, value_name = "SIZE")]
    pub volume_limit: Option<VolumeSize>,
    /// Let it do that when less than a share of it is free, by a share of it or a size, such as "below 20% add 25%"
    #[arg(long, value_name = "RULE")]
    pub volume_growth: Option<VolumeGrowth>,
    /// Give the log of each member a volume of its own, such as 20GB, so that neither it nor the data can fill the other's; of pools of
    /// driver lvm
    #[arg(long, value_name = "SIZE")]
    pub wal_volume_size: Option<VolumeSize>,
    /// Take snapshots of the leader's volume by themselves, and keep them for so long, such as "every 6h keep 7d"; in pools of driver dir each is a copy
    #[arg(long, value_name = "SCHEDULE")]
    pub snapshots: Option<SnapshotSchedule>,
    /// Replace a member whose node is lost by a new one on another node after so long, such as 1h; or off [default: 10m]
    #[arg(long, value_name = "TIME")]
    pub replace_after: Option<ReplaceAfter>,
    #[command(flatten)]
    pub placement: PlacementArgs,
    #[command(flatten)]
    pub backup: BackupPolicyArgs,
    #[command(flatten)]
    pub io_limits: IoLimitArgs,
    /// A spec in TOML or JSON, or - to read it from standard input; the other options win over it
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
pub struct ForkArgs {
    /// The cluster with the data, by name or id
    #[arg(value_name = "SOURCE")]
    pub source: String,
    /// Of the new cluster
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Of this member as it is now [default: the leader]
    #[arg(long, value_name = "MEMBER", conflicts_with = "snapshot")]
    pub member: Option<String>,
    /// Of this snapshot, as `pgstead snapshot list` shows it
    #[arg(long, value_name = "SNAPSHOT")]
    pub snapshot: Option<SnapshotId>,
    /// Members in all: 1 to 7. The first one is made where the data is, the others are copies of it [default: 1]
    #[arg(long, value_name = "N")]
    pub members: Option<u8>,
    /// Leave roles but the owner the passwords that they have in the source; without it only the owner and roles in the spec can log in
    #[arg(long)]
    pub keep_passwords: bool,
    /// Give its Postgres a system identifier of its own, for tools that tell databases by it
    #[arg(long)]
    pub new_system_identifier: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("where").required(true)    .args(["to", "undo", "cancel", "at", "position", "transaction", "before_transaction", "named", "backup"]))]
pub struct RollbackArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// This snapshot, as `pgstead snapshot list` shows it
    #[arg(long, value_name = "SNAPSHOT")]
    pub to: Option<SnapshotId>,
    #[command(flatten)]
    pub target: TargetArgs,
    /// Restore from this repository [default: one that reaches the target]
    #[arg(long, conflicts_with_all = ["to", "undo", "cancel"])]
    pub repository: Option<String>,
    /// Show the plan of a rollback from backups, and change nothing
    #[arg(long, conflicts_with_all = ["to", "undo", "cancel"])]
    pub dry_run: bool,
    /// Exchange the cluster again with what the last rollback has kept. What was written since the rollback is kept aside then
    #[arg(long)]
    pub undo: bool,
    /// Take back a rollback that is under way: the cluster stays as it is, and what was made for the rollback is deleted
    #[arg(long, conflicts_with_all = ["keep_as", "no_wait", "timeout", "yes"])]
    pub cancel: bool,
    /// Under this name is kept what the cluster is now [default: its name with -kept or -undone]
    #[arg(long, value_name = "NAME")]
    pub keep_as: Option<String>,
    /// Do not ask to type the name
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true)
    .args(["members", "sync_replicas", "durability", "slot_wal_budget", "cascade", "logical_replication", "volume_size",
        "volume_limit", "volume_growth", "wal_volume_size", "snapshots", "replace_after", "regions", "any_region", "zones_min", "storage_class",
        "placement_weights", "read_iops", "write_iops", "read_rate", "write_rate", "set", "unset", "memory", "maintenance_window", "file",
        "repository", "backups", "recovery_window", "drills", "build_from"]))]
pub struct UpdateArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Members in all, the leader counted: 1 to 7. The data of members that leave is removed
    #[arg(long, value_name = "N")]
    pub members: Option<u8>,
    /// Standbys that must have a commit on disk before it is acknowledged
    #[arg(long, value_name = "K")]
    pub sync_replicas: Option<u8>,
    /// What happens when fewer standbys than that are there. strict: commits wait. available: after a moment they go on with
    /// fewer. asynchronous: they never wait for any; clients are held for a moment at the change to it and from it
    #[arg(long, value_name = "HOW", value_parser = durability)]
    pub durability: Option<Durability>,
    /// How much log a replication slot may keep on the leader before it is lost, the one furthest behind first: a size such as
    /// 8GB, or auto, a share of the room on the volume
    #[arg(long, value_name = "SIZE")]
    pub slot_wal_budget: Option<WalBudget>,
    /// zone: outside the leader's zone one standby of a zone feeds those beside it. none: the leader feeds everybody
    #[arg(long, value_name = "HOW", value_parser = cascade)]
    pub cascade: Option<Cascade>,
    /// A role for consumers of logical slots, who can make some after the next `cluster restart`; false locks them out
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub logical_replication: Option<bool>,
    /// How much every member's volume is to hold, such as 200GB: they grow while Postgres runs, and never get smaller
    #[arg(long, value_name = "SIZE")]
    pub volume_size: Option<VolumeSize>,
    /// Let a volume that has become nearly full grow by itself, up to this size
    #[arg(long, value_name = "SIZE")]
    pub volume_limit: Option<VolumeSize>,
    /// Let it do that when less than a share of it is free, by a share of it or a size, such as "below 20% add 25%"
    #[arg(long, value_name = "RULE")]
    pub volume_growth: Option<VolumeGrowth>,
    /// How much the log may hold of members that have a volume of its own for it, such as 20GB, and how large that is made for new members:
    /// those that have none stay without
    #[arg(long, value_name = "SIZE")]
    pub wal_volume_size: Option<VolumeSize>,
    /// Take snapshots of the leader's volume by themselves, and keep them for so long, such as "every 6h keep 7d"; or off
    #[arg(long, value_name = "SCHEDULE")]
    pub snapshots: Option<SnapshotSchedule>,
    /// Replace a member whose node is lost by a new one on another node after so long, such as 1h; or off
    #[arg(long, value_name = "TIME")]
    pub replace_after: Option<ReplaceAfter>,
    /// Place new members in this region only; may be repeated. Members that are elsewhere stay until they are moved
    #[arg(long = "region", value_name = "REGION", conflicts_with = "any_region")]
    pub regions: Vec<String>,
    /// Place new members in any region
    #[arg(long)]
    pub any_region: bool,
    /// Place new members so that the cluster is in so many zones at least; 1 asks for nothing
    #[arg(long, value_name = "N")]
    pub zones_min: Option<u8>,
    /// Make the volumes of new members in pools of this class. Those that are there stay where they are
    #[arg(long, value_name = "CLASS")]
    pub storage_class: Option<String>,
    /// How much each term of a node's score counts, 0 to 100 each, some of latency, free, health and idle
    #[arg(long, value_name = "TERM=N,…")]
    pub placement_weights: Option<PlacementWeights>,
    #[command(flatten)]
    pub backup: BackupPolicyArgs,
    #[command(flatten)]
    pub io_limits: IoLimitArgs,
    /// Give a Postgres setting another value; may be repeated. Postgres checks it first
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    pub set: Vec<(String, String)>,
    /// Give a Postgres setting its default again; may be repeated
    #[arg(long, value_name = "NAME")]
    pub unset: Vec<String>,
    /// Memory for each member, such as 8GB. Postgres settings follow from it, unless they are set, and a member that uses more is slowed
    /// down. `none` removes the size: no limit, and no settings that follow from it
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<MemoryWanted>,
    /// Restart members one by one for settings that take effect only then: now, or in-window, in the next maintenance window. Without it
    /// they wait for `pgstead cluster restart`
    #[arg(long, value_name = "WHEN")]
    pub restart: Option<RestartAsked>,
    /// When planned work may disturb clients, in UTC, such as "Sun 02:00-04:00"; or none
    #[arg(long, value_name = "WINDOW")]
    pub maintenance_window: Option<String>,
    /// A spec in TOML or JSON; the other options win over it. What it leaves out stays, and a table of settings replaces all of them
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Show what would change and what needs a restart, and change nothing
    #[arg(long, conflicts_with_all = ["no_wait", "timeout"])]
    pub dry_run: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// When members are restarted for their settings.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartAsked {
    Now,
    InWindow,
}

impl RestartAsked {
    pub fn when(self) -> RestartWhen {
        match self {
            RestartAsked::Now => RestartWhen::Now,
            RestartAsked::InWindow => RestartWhen::InWindow,
        }
    }
}

fn cascade(text: &str) -> Result<Cascade, String> {
    let all = [Cascade::None, Cascade::Zone];
    let found = all.into_iter().find(|cascade| cascade.as_str() == text);
    found.ok_or_else(|| format!("expected one of {}", all.map(Cascade::as_str).join(", ")))
}

fn durability(text: &str) -> Result<Durability, String> {
    let all = [Durability::Strict, Durability::Available, Durability::Asynchronous];
    let found = all.into_iter().find(|durability| durability.as_str() == text);
    found.ok_or_else(|| format!("expected one of {}", all.map(Durability::as_str).join(", ")))
}

fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_string(), value.trim().to_string())),
        _ => Err("expected NAME=VALUE, such as max_connections=200".to_string()),
    }
}
