//! A cluster's spec, as the API's description shows it.

use super::{DatabaseSchema, IoLimitsSchema, RoleSchema};
use pgstead_types::growth::VolumeGrowth;
use pgstead_types::memory::MemorySize;
use pgstead_types::placement::PlacementWeights;
use pgstead_types::replacement::ReplaceAfter;
use pgstead_types::schedule::SnapshotSchedule;
use pgstead_types::size::VolumeSize;
use pgstead_types::slots::WalBudget;
use pgstead_types::spec::{Cascade, Durability, OnLeaderCrash};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// A cluster as asked for. Unknown keys are refused. (Shows `pgstead_types::spec::ClusterSpec` to readers.)
#[derive(Serialize, ToSchema)]
#[schema(as = ClusterSpec)]
#[serde(deny_unknown_fields)]
pub struct SpecSchema {
    /// 1 to 40 lower-case letters, digits and hyphens, beginning with a letter. Unique in the deployment.
    name: String,
    /// Members in all, the leader counted: 1 to 7. Default 3.
    #[schema(required = false, default = 3)]
    members: u8,
    /// Standbys that must have a commit on disk before it is acknowledged. Default 1, and 0 for one member.
    #[schema(required = false)]
    sync_replicas: Option<u8>,
    /// What happens when fewer standbys than that are there: `strict`, commits wait; `available`, they go on with fewer;
    /// `asynchronous`, they never wait.
    #[schema(required = false, default = "strict", value_type = String)]
    durability: Durability,
    /// The database made for the application.
    #[schema(required = false, default = "app")]
    database: String,
    /// The role that owns it and logs in with a password.
    #[schema(required = false, default = "app")]
    owner: String,
    /// What becomes of a leader whose Postgres ended while its node is well: `failover`, another member leads at once;
    /// `restart`, it is preferred where it is back within two seconds, twice in ten minutes at most.
    #[schema(required = false, default = "failover", value_type = String)]
    on_leader_crash: OnLeaderCrash,
    /// `zone`: outside the leader's zone one standby of a zone streams from the leader and feeds those beside it, except where
    /// the sync set would keep less than one standby more than a commit needs.
    #[schema(required = false, default = "none", value_type = String)]
    cascade: Cascade,
    /// Postgres settings, without those that the cluster's safety rests on.
    #[schema(required = false)]
    settings: BTreeMap<String, String>,
    /// How much memory a member's Postgres is meant to use, such as `8GB`: settings follow from it, unless they are set by hand.
    #[schema(required = false, value_type = Option<String>)]
    memory: Option<MemorySize>,
    /// The same where `memory` is absent: a quarter of what its hosts had left when it was created. It limits nothing.
    #[schema(required = false, value_type = Option<String>)]
    memory_default: Option<MemorySize>,
    /// When planned work may disturb clients, in UTC, such as `Sun 02:00-04:00`.
    #[schema(required = false)]
    maintenance_window: Option<String>,
    /// How much log a replication slot may keep on the leader before it is lost, the one furthest behind first: `auto`, a share
    /// of the room on the volume; or a size such as `8GB`, 256MB at least.
    #[schema(required = false, default = "auto", value_type = String)]
    slot_wal_budget: WalBudget,
    /// Whether there are consumers of logical slots: a role of their own (see the connection), which can make slots once every
    /// member was restarted since. From Postgres 17 on those made with `failover => true` survive a change of leader, before that those
    /// made before the last start of the standbys.
    #[schema(required = false, default = false)]
    logical_replication: bool,
    /// How large members' volumes are made, and grown to while the cluster runs, such as `200GB`, 512MB at least; without it the
    /// pool decides. A volume never gets smaller. Those of driver `dir` have no size.
    #[schema(required = false, value_type = Option<String>)]
    volume_size: Option<VolumeSize>,
    /// Up to where a volume that has become nearly full grows by itself; without it none does.
    #[schema(required = false, value_type = Option<String>)]
    volume_limit: Option<VolumeSize>,
    /// When it does that, and by how much: a share of it or a size, 64MB at least.
    #[schema(required = false, default = "below 20% add 25%", value_type = String)]
    volume_growth: VolumeGrowth,
    /// How large a volume of its own the log of each member gets, such as `20GB`, so that neither it nor the data fills the other's; at least
    /// twice `max_wal_size`. Without it both are on one. A volume that was made without gets none, one that has it grows. Not in pools of
    /// driver `dir`.
    #[schema(required = false, value_type = Option<String>)]
    wal_volume_size: Option<VolumeSize>,
    /// When snapshots of the leader's volume are taken by themselves, and for how long they are kept: `off`, or such as
    /// `every 6h keep 7d`, in minutes (`m`), hours or days; every 5 minutes at most, and 90 kept at most.
    #[schema(required = false, default = "off", value_type = String)]
    snapshots: SnapshotSchedule,
    /// The repositories that get its WAL and its backups, by name. Without one it has no backups.
    #[schema(required = false)]
    repositories: Vec<String>,
    /// How often backups are taken and which are kept, by age or count: such as `daily keep 14d, weekly keep 8`.
    #[schema(required = false, default = "daily keep 14d")]
    backups: String,
    /// How far back every moment can be restored, in `m`, `h`, `d` or `w`.
    #[schema(required = false, default = "7d")]
    recovery_window: String,
    /// How often a restore is tried: `off`, `daily`, `weekly`, `monthly`, or such as `every 3d`.
    #[schema(required = false, default = "off")]
    drills: String,
    /// The repository that new standbys get their data from. Without one they copy the leader.
    build_from: Option<String>,
    /// After how long a member whose node is lost is replaced by a new one on another node: such as `10m`, in seconds (`s`, 10 at
    /// least), minutes, hours or days, or `off`.
    #[schema(required = false, default = "10m", value_type = String)]
    replace_after: ReplaceAfter,
    /// Members are placed in these regions only, 20 at most; in any where there are none.
    #[schema(required = false)]
    regions: BTreeSet<String>,
    /// Members are placed so that they are in so many zones at least: 1 to as many as there are members. A new member that would not
    /// bring that about is refused, unless it brings the cluster nearer to it.
    #[schema(required = false)]
    zones_min: Option<u8>,
    /// Members' volumes are made in pools of this class, those that there are already stay where they are; in pools of the class of each
    /// node's first one where none is named.
    #[schema(required = false)]
    storage_class: Option<String>,
    /// How much each term of a node's score counts among nodes that spread members equally well: some of `latency`, `free`, `health` and
    /// `idle`, 0 to 100 each, not all 0; what is not named counts as by default.
    #[schema(required = false, default = "latency=10,free=30,health=20,idle=40", value_type = String)]
    placement_weights: PlacementWeights,
    /// How much each member's Postgres may read and write on the device of its volume; changed while it runs. Without a limit as much
    /// as the device gives.
    #[schema(required = false)]
    io_limits: IoLimitsSchema,
    /// Roles that are to be there, beside the owner, by name. Others are left alone.
    #[schema(required = false)]
    roles: BTreeMap<String, RoleSchema>,
    /// Databases that are to be there, by name, with their extensions. Others are left alone.
    #[schema(required = false)]
    databases: BTreeMap<String, DatabaseSchema>,
}
