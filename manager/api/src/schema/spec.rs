//! A cluster's spec, as the API's description shows it.

use super::autoscale::AutoscaleSchema;
use super::clients::{ClientRulesSchema, TlsSchema};
use super::gateway::GatewaySchema;
use super::io_limits::IoLimitsSchema;
use super::objects::{DatabaseSchema, RoleSchema};
use pgstead_types::memory::MemorySize;
use pgstead_types::placement::PlacementWeights;
use pgstead_types::replace_after::ReplaceAfter;
use pgstead_types::resources::Cpus;
use pgstead_types::size::VolumeSize;
use pgstead_types::slots::WalBudget;
use pgstead_types::snapshot_schedule::SnapshotSchedule;
use pgstead_types::spec::{Cascade, Durability, OnLeaderCrash};
use pgstead_types::survival::Survive;
use pgstead_types::volume_growth::VolumeGrowth;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The desired state of a cluster. Unknown keys are refused. Mirrors `pgstead_types::spec::ClusterSpec`.
#[derive(Serialize, ToSchema)]
#[schema(as = ClusterSpec)]
#[serde(deny_unknown_fields)]
pub struct SpecSchema {
    /// 1 to 40 lower-case letters, digits and hyphens, beginning with a letter. Unique in the deployment.
    name: String,
    /// The project whose quotas and tokens apply to the cluster. If absent, the project of the token, or else `default`.
    #[schema(required = false)]
    project: Option<String>,
    /// Number of members, including the leader: 1 to 7. Default 3.
    #[schema(required = false, default = 3)]
    members: u8,
    /// Number of warm standbys beyond `members`: 0 to 3. They serve no clients, and become readers or replace lost members
    /// without a copy.
    #[schema(required = false, default = 0)]
    warm: u8,
    /// How many standbys must have a commit on disk before it is acknowledged. Default 1, or 0 with one member.
    #[schema(required = false)]
    sync_replicas: Option<u8>,
    /// What happens when fewer than `sync_replicas` standbys are available. `strict`: commits wait. `available`:
    /// commits continue with fewer standbys. `asynchronous`: commits never wait.
    #[schema(required = false, default = "strict", value_type = String)]
    durability: Durability,
    /// The database to create for the application.
    #[schema(required = false, default = "app")]
    database: String,
    /// The role that owns the database and logs in with a password.
    #[schema(required = false, default = "app")]
    owner: String,
    /// The major version of Postgres. By default the newest that enough nodes have. Only `cluster upgrade` changes it later.
    #[schema(required = false)]
    postgres: Option<u16>,
    /// The default locale of the databases, such as `en_US.UTF-8`. By default `C.UTF-8`, or `C` with another encoding than
    /// `UTF8`. It cannot be changed later.
    #[schema(required = false)]
    locale: Option<String>,
    /// The default encoding of the databases. By default `UTF8`, or that of the locale. It cannot be changed later.
    #[schema(required = false)]
    encoding: Option<String>,
    /// `process`: Postgres runs from the host's packages, as the node's `run_as`. `container`: it runs as the cluster's own user, in its
    /// own root directory. `vm`: it runs from `image` in a microVM. By default `container` with an image, and otherwise `process`.
    #[schema(required = false, value_type = Option<String>)]
    runtime: Option<pgstead_types::spec::Runtime>,
    /// The name of the image that members run from. If absent, they run from their hosts' packages.
    #[schema(required = false)]
    image: Option<String>,
    /// The hosts and networks that Postgres may connect to from a container, at most 64, such as `db.example.com:5432` or
    /// `10.0.0.0/24`. The cluster's members and sources, its LDAP server and DNS are always allowed.
    #[schema(required = false)]
    egress: Vec<String>,
    /// What happens when the leader's Postgres exits on a healthy node. `failover`: an election begins at once.
    /// `restart`: the old leader is preferred if it is back within two seconds, at most twice in ten minutes. With either value, a
    /// `strict` cluster prefers a leader that every new sync set needs, such as that of two members, at most twice in ten minutes.
    #[schema(required = false, default = "failover", value_type = String)]
    on_leader_crash: OnLeaderCrash,
    /// `zone`: in each zone other than the leader's, one standby replicates from the leader and the others replicate
    /// from it, provided that the sync set keeps one more standby than a commit needs.
    #[schema(required = false, default = "none", value_type = String)]
    cascade: Cascade,
    /// `zone` or `region`: only standbys outside of the leader's zone or region acknowledge commits, and members are
    /// placed so that a failover follows its loss. `host`: any standby acknowledges.
    #[schema(required = false, default = "host", value_type = String)]
    survive: Survive,
    /// Postgres settings, except those that the cluster's safety depends on.
    #[schema(required = false)]
    settings: BTreeMap<String, String>,
    /// CPUs that each member reserves on its node, such as `2` or `0.5`, with up to three decimals. With it, a node that lacks the CPUs
    /// or the memory is refused.
    #[schema(required = false, value_type = Option<f64>, minimum = 0.01, maximum = 4096)]
    cpu: Option<Cpus>,
    /// The most CPUs that each member may use, even on an idle node. At least `cpu`, and at least 0.1.
    #[schema(required = false, value_type = Option<f64>, minimum = 0.1, maximum = 4096)]
    cpu_limit: Option<Cpus>,
    /// The cluster's share of a contended node, 1 to 100; 1 by default.
    #[schema(required = false)]
    weight: Option<u16>,
    /// Memory for each member's Postgres, such as `8GB`. Settings are derived from it unless they are set explicitly.
    #[schema(required = false, value_type = Option<String>)]
    memory: Option<MemorySize>,
    /// Used to derive settings if `memory` is absent: a quarter of the hosts' remaining memory when the cluster was
    /// created. It is not a limit.
    #[schema(required = false, value_type = Option<String>)]
    memory_default: Option<MemorySize>,
    /// When planned work may disturb clients, in UTC, such as `Sun 02:00-04:00`.
    #[schema(required = false)]
    maintenance_window: Option<String>,
    /// Lets the controller switch the leader over, or move a standby, to take load off a node that has been busy for 30 minutes. With
    /// a `maintenance_window`, it does so only in that window.
    #[schema(required = false, default = false)]
    rebalance: bool,
    /// How much WAL a replication slot may retain on the leader: a size such as `8GB` (at least 256MB), or `auto` for a
    /// share of the volume's space. Slots that exceed it are invalidated, the furthest behind first.
    #[schema(required = false, default = "auto", value_type = String)]
    slot_wal_budget: WalBudget,
    /// Creates a role for consumers of logical slots (see `getConnection`). The role can create slots once every member
    /// has restarted with this setting. On Postgres 17 and later, a slot survives a change of leader if it was created
    /// with `failover => true`. On older versions it survives if it was created before the standbys last started.
    #[schema(required = false, default = false)]
    logical_replication: bool,
    /// Size of each member's volume, such as `200GB` (at least 512MB); the pool's setting if absent. Volumes grow while
    /// the cluster runs, and never shrink. Volumes in `dir` pools have no size.
    #[schema(required = false, value_type = Option<String>)]
    volume_size: Option<VolumeSize>,
    /// A nearly full volume grows automatically up to this size. If absent, there is no automatic growth.
    #[schema(required = false, value_type = Option<String>)]
    volume_limit: Option<VolumeSize>,
    /// When a volume grows and by how much: a percentage or a size, at least 64MB.
    #[schema(required = false, default = "below 20% add 25%", value_type = String)]
    volume_growth: VolumeGrowth,
    /// Size of a separate WAL volume for each member, such as `20GB`; at least twice `max_wal_size`. It keeps WAL and
    /// data from using up each other's space. If absent, they share one volume. Existing WAL volumes grow, but a member
    /// that was created without one does not get one. Not available in `dir` pools.
    #[schema(required = false, value_type = Option<String>)]
    wal_volume_size: Option<VolumeSize>,
    /// How often to snapshot the leader's volume and how long to keep the snapshots, such as `every 6h keep 7d`, or
    /// `off`. Units are minutes (`m`), hours or days. The shortest interval is 5 minutes, and at most 90 are kept.
    #[schema(required = false, default = "off", value_type = String)]
    snapshots: SnapshotSchedule,
    /// The repositories that get its WAL and its backups, by name. Without one it has no backups.
    #[schema(required = false)]
    repositories: Vec<String>,
    /// How often backups are taken and which are kept, by age or count: such as `daily keep 14d, weekly keep 8`.
    #[schema(required = false, default = "daily keep 14d")]
    backups: String,
    /// How far back point-in-time recovery reaches, in `min` (or `m`), `h`, `d`, `w`, `mo` or `y`.
    #[schema(required = false, default = "7d")]
    recovery_window: String,
    /// How often to run a test restore: `off`, `daily`, `weekly`, `monthly`, or an interval such as `every 3d`.
    #[schema(required = false, default = "off")]
    drills: String,
    /// The repository that new standbys get their data from. Without one they copy the leader or a standby.
    build_from: Option<String>,
    /// How long a node may be lost before its member is replaced on another node, such as `10m`, or `off`. Units are
    /// seconds (`s`, at least 10), minutes, hours or days.
    #[schema(required = false, default = "10m", value_type = String)]
    replace_after: ReplaceAfter,
    /// Begins to copy the successor of a member when its node has been silent for a minute, if another node has room for it.
    #[schema(required = false, default = true)]
    early_copies: bool,
    /// How long the cluster may be without a session before it is stopped until the next login, such as `30m`, or `off`. Units are
    /// seconds (`s`, at least 10), minutes, hours or days.
    #[schema(required = false, default = "off", value_type = String)]
    sleep_after: pgstead_types::sleep::SleepAfter,
    /// The regions allowed for members, at most 20; any region if empty.
    #[schema(required = false)]
    regions: BTreeSet<String>,
    /// The leader's home regions, at most 7, the preferred one first. A failover prefers them among equal standbys, and
    /// the leader returns there by a switchover.
    #[schema(required = false)]
    leader_regions: Vec<String>,
    /// The number of members in each region, such as `{ eu = 2, us = 1 }`. The counts must add up to `members`. No
    /// member, replacement or fork is placed in another region.
    #[schema(required = false)]
    members_in: BTreeMap<String, u8>,
    /// Minimum number of zones that the members span, from 1 to the number of members. A new member is refused unless
    /// the cluster then meets the minimum or comes closer to it.
    #[schema(required = false)]
    zones_min: Option<u8>,
    /// The class of pool for members' volumes; the class of each node's first pool if absent. Existing volumes do not
    /// move.
    #[schema(required = false)]
    storage_class: Option<String>,
    /// Weights for the score that ranks nodes which spread members equally well: any of `latency`, `free`, `health` and
    /// `idle`, 0 to 100 each, not all 0. Omitted terms keep their default weight.
    #[schema(required = false, default = "latency=10,free=30,health=20,idle=40", value_type = String)]
    placement_weights: PlacementWeights,
    /// Limits on how much each member's Postgres may read and write on its volume's device. They can be changed while
    /// it runs. By default there is no limit.
    #[schema(required = false)]
    io_limits: IoLimitsSchema,
    /// The bounds within which pgstead chooses the readers, CPU and memory. By default the size is fixed.
    #[schema(required = false)]
    autoscale: AutoscaleSchema,
    /// Roles that must exist besides the owner, by name. Other roles are left alone.
    #[schema(required = false)]
    roles: BTreeMap<String, RoleSchema>,
    /// Databases that must exist, by name, with their extensions. Other databases are left alone.
    #[schema(required = false)]
    databases: BTreeMap<String, DatabaseSchema>,
    /// The names under which clients reach the cluster, besides the names of the hosts.
    #[schema(required = false)]
    tls: TlsSchema,
    /// Which clients are admitted, and how each role logs in. By default, every client with TLS is admitted and logs in by
    /// SCRAM.
    #[schema(required = false)]
    clients: ClientRulesSchema,
    /// How gateways keep, pool and limit the sessions of clients.
    #[schema(required = false)]
    gateway: GatewaySchema,
}
