//! Everything that can be typed. The texts are the manual.

mod access;
mod address;
mod adopt;
mod apply;
mod autoscale;
mod backups;
mod balancer;
mod by_hand;
mod certificates;
mod clients;
mod cluster;
mod common;
mod connection;
mod console;
mod create;
mod dns;
mod findings;
mod follower;
mod gateway;
mod history;
mod home;
mod image;
mod import;
mod io_limits;
mod lines;
mod link;
mod lock_out;
mod mesh;
mod objects;
mod pause;
mod placement;
mod ports;
mod project;
mod queries;
mod recover;
mod replay;
mod resources;
mod runtime;
mod sessions;
mod shared_port;
mod since;
mod spec_keys;
mod sso;
mod table_keys;
mod time_forms;
mod upgrade;
mod webhook;

pub use self::console::ConsoleArgs;
pub use access::AccessCommands;
pub use address::{AddAddressArgs, AddressCommands, BirdArgs};
pub use adopt::AdoptArgs;
pub use apply::{ApplyArgs, ExportArgs};
pub use autoscale::AutoscaleCommands;
pub use backups::{ArchiveArgs, BackupCommands, LocationArgs, RemoveArgs, RepositoryCommands, RestoreArgs, TargetArgs};
pub use balancer::BalancerCommands;
pub use by_hand::{MaintainArgs, MemberActionArgs};
pub use certificates::{CaArgs, CaCommands, CertificateCommands};
pub use clients::ClientsArgs;
pub use cluster::{ClusterCommands, FailoverArgs, RestartAsked, RollbackArgs, SwitchoverArgs, UpdateArgs};
pub use common::{GlobalArgs, WaitArgs};
pub use connection::ConnectionArgs;
pub use create::CreateArgs;
pub use dns::DnsCommands;
pub use findings::FindingsArgs;
pub use follower::{DemoteArgs, FollowArgs, FollowerCommands};
pub use history::{LogsArgs, SeriesArgs, WhyArgs};
pub use image::{AddImageArgs, ImageCommands};
pub use import::{ImportArgs, PromoteArgs};
pub use lines::NetworkArgs;
pub use link::{CreateLinkArgs, LinkCommands};
pub use lock_out::{ExposureCommands, RemoveNodeArgs};
pub use mesh::MeshCommands;
pub use objects::{DatabaseCommands, ExtensionCommands, PasswordArgs, RoleCommands};
pub use pause::PauseArgs;
pub use placement::{ExplainArgs, PlacementArgs, PlacementCommands};
pub use ports::PortsCommands;
pub use project::ProjectCommands;
pub use queries::{CancelArgs, QueriesArgs, QueriesCommands};
pub use recover::RecoverArgs;
pub use replay::ReplayCommands;
pub use resources::TopArgs;
pub use runtime::parse_runtime;
pub use sessions::SessionsArgs;
pub use shared_port::SharedPortCommands;
pub use spec_keys::SpecKeyArgs;
pub use sso::{EnableSsoArgs, LoginArgs, SsoCommands};
pub use upgrade::UpgradeArgs;
pub use webhook::WebhookCommands;

use clap::{Args, Subcommand};
use pgstead_api::parse_duration;
use pgstead_types::{OperationId, SnapshotId, TokenId, VolumeId};
use std::time::Duration;

#[derive(Subcommand, Clone, Debug)]
pub enum Commands {
    /// Show the status of the whole deployment
    Status,
    /// List the findings of the whole deployment, each with its remedy
    Findings(FindingsArgs),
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
    /// Create, show, change and delete projects: sets of clusters with quotas and tokens of their own
    #[command(subcommand)]
    Project(ProjectCommands),
    /// Create, list and revoke join tokens for new hosts
    #[command(subcommand)]
    Token(TokenCommands),
    /// Preview. Add, list and remove IP addresses that the gateways share
    #[command(subcommand)]
    Address(AddressCommands),
    /// Show and rotate the certificate authorities of the deployment and of clusters
    #[command(subcommand)]
    Ca(CaCommands),
    /// Give clusters names under a domain, and show the nodes that answer DNS queries
    #[command(subcommand)]
    Dns(DnsCommands),
    /// Show or widen the ranges from which clusters get their ports
    #[command(subcommand)]
    Ports(PortsCommands),
    /// Serve all clusters on one port, chosen by the host name that a client dials
    #[command(subcommand)]
    SharedPort(SharedPortCommands),
    /// Put the gateways behind a load balancer, with health checks and the PROXY protocol
    #[command(subcommand)]
    Balancer(BalancerCommands),
    /// List the secrets that are still to be changed after a break-in
    #[command(subcommand)]
    Exposure(ExposureCommands),
    /// List members, and move them to other nodes
    #[command(subcommand)]
    Member(MemberCommands),
    /// Preview. Enable, show and disable the WireGuard mesh between the nodes
    #[command(subcommand)]
    Mesh(MeshCommands),
    /// Explain the size of an autoscaled cluster, and post your own figures for it
    #[command(subcommand)]
    Autoscale(AutoscaleCommands),
    /// List volumes, and remove those that belong to no member
    #[command(subcommand)]
    Volume(VolumeCommands),
    /// Take, show and remove snapshots of members' volumes
    #[command(subcommand)]
    Snapshot(SnapshotCommands),
    /// Add, show and check backup repositories
    #[command(subcommand)]
    Repository(RepositoryCommands),
    /// Show what nodes and clusters reserve, use and wait for
    #[command(
        after_help = "Examples:\n  pgstead top\n  pgstead top app --window 5m\n  pgstead top --node db1 --sort disk"
    )]
    Top(TopArgs),
    /// Explain which nodes are chosen for members
    #[command(subcommand)]
    Placement(PlacementCommands),
    /// Show or choose how long a leader's host may be silent before the leader is replaced
    #[command(after_help = "Examples:\n  pgstead patience\n  pgstead patience 30s\n  pgstead patience fast")]
    Patience {
        /// Wait this long for all hosts: a time from 1s to 2m, or `fast` for hosts that never pause. The default is 3s
        #[arg(value_name = "TIME", value_parser = pgstead_api::view::parse_wait)]
        wait: Option<pgstead_types::patience::Wait>,
        /// Keep exactly this wait. Otherwise a host's own pauses lengthen the wait for it, up to 6s
        #[arg(long, requires = "wait")]
        fixed: bool,
    },
    /// Pause all clusters: no failover, and no other work that nobody has asked for
    #[command(after_help = "Examples:\n  pgstead pause --for 2h --reason 'core switch'\n  pgstead resume")]
    Pause(PauseArgs),
    /// End the pause of the deployment
    Resume,
    /// Take load off busy nodes now, by switchovers first and moves of members last
    Rebalance {
        /// Show the plan, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// How long to wait for each step, such as 30s or 1h; after a timeout that step continues, and no other begins
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1h")]
        timeout: std::time::Duration,
    },
    /// Let servers outside this deployment stream a cluster's WAL
    #[command(subcommand)]
    Follower(FollowerCommands),
    /// Preview. Pass HTTP requests to an application, and replay writes in the leader's region
    #[command(subcommand)]
    Replay(ReplayCommands),
    /// Open the web console in a browser, logged in with this profile
    Console(ConsoleArgs),
    /// Preview. Show the round trip and the loss between regions, or between hosts
    Network(NetworkArgs),
    /// Show long-running operations and wait for them
    #[command(subcommand)]
    Operation(OperationCommands),
    /// Replicate tables between clusters, in one direction or in both
    #[command(subcommand)]
    Link(LinkCommands),
    /// Show or follow events
    Events(EventsArgs),
    /// Preview. Add, list and remove the OCI images that members run from
    #[command(subcommand)]
    Image(ImageCommands),
    /// Send events to URLs, signed and in order
    #[command(subcommand)]
    Webhook(WebhookCommands),
    /// Show the running and blocked queries of a cluster, or its top statements, and cancel a query
    Queries(QueriesArgs),
    /// Print the specs of clusters and the quotas of projects, as a file for `pgstead apply`
    Export(ExportArgs),
    /// Create and change clusters and projects until they match a file
    Apply(ApplyArgs),
    /// Show or follow the server log of a present or former member
    Logs(LogsArgs),
    /// Show a cluster's commits, sessions, lag and other figures over time
    Series(SeriesArgs),
    /// Preview. Say why a cluster is or was slow, and what to do
    Why(WhyArgs),
    /// Open psql on a cluster
    Psql(PsqlArgs),
}

/// The part of `pgstead node` that asks the API.
#[derive(Subcommand, Clone, Debug)]
pub enum NodeCommands {
    /// List nodes and edges
    List {
        /// List only the edges. The JSON output has them only with this option
        #[arg(long)]
        edges: bool,
    },
    /// Show one node or edge
    Show {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Stop placing new members on a node; existing members stay
    Cordon {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Preview. Show the nodes that keep the full record with all secrets, or limit their number
    Keepers {
        /// The most keepers, from 3 to 16. The other nodes hold only their own clusters
        #[arg(long, value_name = "COUNT")]
        max: Option<u8>,
    },
    /// Let a cordoned or draining node accept new members again
    Uncordon {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Prepare a host for a reboot or other work. Its leaders hand over, and the command returns when the host may go down. Only one host
    /// is in maintenance at a time
    #[command(
        after_help = "Example:\n  pgstead node maintain db2\n  ssh db2 reboot\n  pgstead node maintain db2 --done"
    )]
    Maintain(MaintainArgs),
    /// Move all members off a node. Leaders hand over first, and each member leaves only after its replacement on
    /// another node is ready. The node accepts no new members until `pgstead node uncordon`. The snapshots of the
    /// members that leave are deleted
    Drain {
        /// Name or id
        #[arg(value_name = "NODE")]
        name: String,
        /// Do not ask before snapshots are deleted
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Remove a node that holds no members, or lock a compromised one out
    Remove(RemoveNodeArgs),
}

#[derive(Subcommand, Clone, Debug)]
pub enum TokenCommands {
    /// Create a join token for one host; it is shown only once
    Create {
        /// How long the token is valid, up to 7 days
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1h")]
        ttl: Duration,
        /// Preview. Admit the host as an edge, which runs only a gateway and holds no secret of a cluster
        #[arg(long)]
        edge: bool,
        /// Preview. Admit the host as the witness of two sites. It only votes, and can read no secret
        #[arg(long, conflicts_with = "edge")]
        witness: bool,
    },
    /// List the join tokens that a host can still use
    List,
    /// Revoke a join token
    Revoke {
        /// The token's id, from `pgstead token list`
        id: TokenId,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum MemberCommands {
    /// List members of all clusters, or of one
    List {
        /// Limit the list to this cluster
        #[arg(long, value_name = "CLUSTER")]
        cluster: Option<String>,
    },
    /// Restart one member. A leader hands over first
    Restart(MemberActionArgs),
    /// Stop one member until `member start`. A leader hands over first. The member is not replaced meanwhile
    Stop(MemberActionArgs),
    /// Start a stopped member
    Start(MemberActionArgs),
    /// Delete a member's volume and copy its data anew on the same node. A leader hands over first. The member's snapshots are deleted
    Rebuild {
        #[command(flatten)]
        args: MemberActionArgs,
        /// Do not ask before snapshots are deleted
        #[arg(long)]
        yes: bool,
    },
    /// Preview. Turn data checksums on for one member. A leader hands over first. The member is down while all its pages are rewritten
    Checksums(MemberActionArgs),
    /// Replace a member with a new one on another node. The old member leaves only after the new one is ready. To move
    /// a leader, switch over first. The old member's snapshots are deleted
    #[command(
        after_help = "Examples:\n  pgstead member move app-2\n  pgstead member move app-2 --to db4\n  pgstead member move app-2 --cancel"
    )]
    Move {
        /// Name or id
        #[arg(value_name = "MEMBER")]
        name: String,
        /// The node for the new member [default: the best node for the cluster]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// Cancel a move in progress and keep the old member
        #[arg(long, conflicts_with_all = ["to", "no_wait", "timeout"])]
        cancel: bool,
        /// Do not ask before snapshots are deleted
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum VolumeCommands {
    /// List volumes, including those that belong to no member
    List,
    /// Remove a volume that belongs to no member, with all its data
    Remove {
        /// The volume's id, from `pgstead volume list`
        #[arg(value_name = "VOLUME")]
        id: VolumeId,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum SnapshotCommands {
    /// Take a snapshot of a member's volume. In an lvm pool this is fast at any size; in a dir pool it copies the data
    #[command(
        after_help = "Examples:\n  pgstead snapshot create app --keep 12h\n  pgstead snapshot create app --member app-2\n  \
        pgstead snapshot create app --volume 0193…"
    )]
    Create {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        /// Take the snapshot of this member [default: the leader]
        #[arg(long, value_name = "MEMBER")]
        member: Option<String>,
        /// Take the snapshot of this volume (see `pgstead volume list`), left on a lost host that has returned. Fork
        /// the snapshot to read its data
        #[arg(long, value_name = "VOLUME", conflicts_with = "member")]
        volume: Option<VolumeId>,
        /// Remove the snapshot automatically after this time, such as 12h [default: keep it until you remove it]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        keep: Option<Duration>,
    },
    /// List snapshots
    List {
        /// Limit the list to this cluster
        #[arg(long, value_name = "CLUSTER")]
        cluster: Option<String>,
    },
    /// Remove a snapshot
    Remove {
        /// The snapshot's id, from `pgstead snapshot list`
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
        /// How long to wait, such as 30s or 1h; the operation continues after a timeout
        #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "15m")]
        timeout: Duration,
    },
}

fn parse_kinds(text: &str) -> Result<String, String> {
    pgstead_api::events::parse_kinds(text).map(|_| text.to_string())
}

#[derive(Args, Clone, Debug)]
pub struct EventsArgs {
    /// Keep printing new events
    #[arg(long, short)]
    pub follow: bool,
    /// Only events of this cluster, by name or id
    #[arg(long, value_name = "CLUSTER")]
    pub cluster: Option<String>,
    /// Only events after this sequence number
    #[arg(long, value_name = "SEQUENCE")]
    pub after: Option<u64>,
    /// Only events that this token caused, by name or id
    #[arg(long, value_name = "TOKEN")]
    pub by: Option<String>,
    /// Only events of these kinds, separated by commas, such as finding_raised,backup_ended
    #[arg(long, value_name = "KINDS", value_parser = parse_kinds)]
    pub kinds: Option<String>,
    /// Only events from this time on: an age such as 7d, a local date such as 2026-11-29 or yesterday, or a time as for `cluster restore --at`
    #[arg(long, value_name = "TIME", value_parser = since::parse)]
    pub since: Option<pgstead_types::WallTime>,
}

#[derive(Args, Clone, Debug)]
#[command(after_help = "The password goes to psql in a file that only you can read, never in its arguments.\n\n\
    Examples:\n  pgstead psql app\n  pgstead psql app --read-only -- -c 'select now()'\n  sudo pgstead psql app --superuser")]
pub struct PsqlArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Connect to a standby, or to the leader if no standby is streaming
    #[arg(long)]
    pub read_only: bool,
    /// Connect as this role [default: the cluster's owner]
    #[arg(long, value_name = "ROLE")]
    pub role: Option<String>,
    /// Connect as postgres, through the member's socket. Run it on the leader's host as root; without a container, Postgres' user may too
    #[arg(long, conflicts_with = "role")]
    pub superuser: bool,
    /// Connect to this database [default: the cluster's own]
    #[arg(long, value_name = "DATABASE")]
    pub database: Option<String>,
    /// Arguments to pass to psql
    #[arg(last = true, value_name = "ARGS")]
    pub args: Vec<std::ffi::OsString>,
}
