//! Everything that can be typed. The texts are the manual.

mod backups;
mod cluster;
mod common;
mod connection;
mod io_limits;
mod objects;
mod placement;

pub use backups::{BackupCommands, BackupPolicyArgs, LocationArgs, RepositoryCommands, RestoreArgs, TargetArgs};
pub use cluster::{ClusterCommands, CreateArgs, FailoverArgs, RestartAsked, RollbackArgs, SwitchoverArgs, UpdateArgs};
pub use common::{GlobalArgs, Output, WaitArgs};
pub use connection::ConnectionArgs;
pub use io_limits::IoLimitArgs;
pub use objects::{DatabaseCommands, ExtensionCommands, PasswordArgs, RoleCommands};
pub use placement::{ExplainArgs, PlacementArgs, PlacementCommands};

use clap::{Args, Subcommand};
use pgstead_api::parse_duration;
use pgstead_types::{OperationId, SnapshotId, VolumeId};
use std::time::Duration;

#[derive(Subcommand, Clone, Debug)]
pub enum Commands {
    /// Show how the whole deployment is
    Status,
    /// Create, show, change and delete clusters
    #[command(subcommand)]
    Cluster(ClusterCommands),
    /// Create, list and drop databases of a cluster
    #[command(subcommand)]
    Database(DatabaseCommands),
    /// Create, list and drop roles of a cluster
    #[command(subcommand)]
    Role(RoleCommands),
    /// Create, list and drop extensions of a cluster's databases
    #[command(subcommand)]
    Extension(ExtensionCommands),
    /// Make tokens with which hosts join
    #[command(subcommand)]
    Token(TokenCommands),
    /// Show members
    #[command(subcommand)]
    Member(MemberCommands),
    /// Show volumes, and remove those that no member has
    #[command(subcommand)]
    Volume(VolumeCommands),
    /// Take, show and remove snapshots of members' volumes
    #[command(subcommand)]
    Snapshot(SnapshotCommands),
    /// Add, show and check the places that hold backups
    #[command(subcommand)]
    Repository(RepositoryCommands),
    /// Show where members go, and why not elsewhere
    #[command(subcommand)]
    Placement(PlacementCommands),
    /// Show long work and wait for it
    #[command(subcommand)]
    Operation(OperationCommands),
    /// Show what happened, and follow along
    Events(EventsArgs),
    /// Open psql on a cluster
    Psql(PsqlArgs),
}

/// The part of `pgstead node` that asks the API.
#[derive(Subcommand, Clone, Debug)]
pub enum NodeCommands {
    /// List nodes
    List,
    /// Show one node
    Show {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Have a node take no new members; those that it has stay
    Cordon {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Have a node that is cordoned or being drained take members again
    Uncordon {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Empty a node: leaders on it hand over, and its members are replaced by new ones on other nodes, which are copied and count before
    /// the old ones leave. It takes no new members until `pgstead node uncordon`
    Drain {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Remove a node that holds no members
    Remove {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum TokenCommands {
    /// Make a token with which one host may join; it is shown this once
    Create {
        /// How long it can be used, up to 7 days
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1h")]
        ttl: Duration,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum MemberCommands {
    /// List members of all clusters, or of one
    List {
        /// Only this cluster's
        #[arg(long, value_name = "CLUSTER")]
        cluster: Option<String>,
    },
    /// Replace a member by a new one on another node, which is copied and counts before the old one leaves. A leader does not move: have
    /// another member lead first
    #[command(
        after_help = "Examples:\n  pgstead member move app-2\n  pgstead member move app-2 --to db4\n  pgstead member move app-2 --cancel"
    )]
    Move {
        /// Name or id
        #[arg(value_name = "MEMBER")]
        name: String,
        /// The node for the new one [default: the best one for the cluster]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// Take a move back that is under way: the old member stays
        #[arg(long, conflicts_with_all = ["to", "no_wait", "timeout"])]
        cancel: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum VolumeCommands {
    /// List volumes: of members, and those that nodes have found and no member has
    List,
    /// Remove a volume that no member has, with all its data
    Remove {
        /// As `pgstead volume list` shows it
        #[arg(value_name = "VOLUME")]
        id: VolumeId,
        /// Do not ask to type the node's name
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum SnapshotCommands {
    /// Take a snapshot of a member's volume as it is now: in a moment, whatever the size, or as a copy in a pool of driver dir
    #[command(
        after_help = "Examples:\n  pgstead snapshot create app --keep 12h\n  pgstead snapshot create app --member app-2\n  \
        pgstead snapshot create app --volume 0193…"
    )]
    Create {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        /// Of this member [default: the leader]
        #[arg(long, value_name = "MEMBER")]
        member: Option<String>,
        /// Of this volume of a lost host that is back, as `pgstead volume list` shows it: a fork of the snapshot has what was on it
        #[arg(long, value_name = "VOLUME", conflicts_with = "member")]
        volume: Option<VolumeId>,
        /// Remove it by itself after that, such as 12h [default: it is kept until it is removed]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        keep: Option<Duration>,
    },
    /// List snapshots
    List {
        /// Only this cluster's
        #[arg(long, value_name = "CLUSTER")]
        cluster: Option<String>,
    },
    /// Remove a snapshot
    Remove {
        /// As `pgstead snapshot list` shows it
        #[arg(value_name = "SNAPSHOT")]
        id: SnapshotId,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum OperationCommands {
    /// List operations, the newest last
    List,
    /// Show one operation
    Show { id: OperationId },
    /// Wait until an operation has ended
    Wait {
        id: OperationId,
        /// Wait at most so long, such as 30s or 1h; the work goes on after that
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "15m")]
        timeout: Duration,
    },
}

#[derive(Args, Clone, Debug)]
pub struct EventsArgs {
    /// Go on printing as things happen
    #[arg(long, short)]
    pub follow: bool,
    /// Only this cluster's, by name or id
    #[arg(long, value_name = "CLUSTER")]
    pub cluster: Option<String>,
    /// Only events after this sequence number
    #[arg(long, value_name = "SEQUENCE")]
    pub after: Option<u64>,
}

#[derive(Args, Clone, Debug)]
#[command(after_help = "The password goes to psql in a file that only you can read, never in its arguments.\n\n\
    Examples:\n  pgstead psql app\n  pgstead psql app --read-only -- -c 'select now()'")]
pub struct PsqlArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Connect to a standby, or to the leader where none streams
    #[arg(long)]
    pub read_only: bool,
    /// Connect as this role [default: the cluster's owner]
    #[arg(long, value_name = "ROLE")]
    pub role: Option<String>,
    /// Connect to this database [default: the cluster's own]
    #[arg(long, value_name = "DATABASE")]
    pub database: Option<String>,
    /// Handed to psql
    #[arg(last = true, value_name = "ARGS")]
    pub args: Vec<std::ffi::OsString>,
}
