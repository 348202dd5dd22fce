//! The one table of a spec's keys. [`ClusterSpec`], its description in the API, the API's `SpecChange`, the fixed keys and the needed
//! format versions all follow from it. A new key needs a row here, and its option in the command line's `args/spec_keys.rs`.

use crate::formats;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

// The types of the table. Whoever expands it imports everything in this module.
pub use super::choices::{Cascade, Durability, OnLeaderCrash, Tuning};
pub use super::clients::ClientRules;
pub use super::gateway::GatewaySpec;
pub use super::host_rules::HostRules;
pub use super::log::LogSpec;
pub use super::objects::{Databases, Roles};
pub use super::runtime::{Destination, Runtime};
pub use super::tls::TlsSpec;
pub use crate::autoscale::Autoscale;
pub use crate::backups::{BackupSchedule, DrillSchedule, RecoveryWindow};
pub use crate::resources::Cpus;
pub use crate::slots::WalBudget;
pub use crate::spec_values::io_limits::IoLimits;
pub use crate::spec_values::members_in::MembersIn;
pub use crate::spec_values::memory::{MemorySize, MemoryWanted};
pub use crate::spec_values::placement_weights::PlacementWeights;
pub use crate::spec_values::replace_after::ReplaceAfter;
pub use crate::spec_values::size::VolumeSize;
pub use crate::spec_values::sleep_after::SleepAfter;
pub use crate::spec_values::snapshot_schedule::SnapshotSchedule;
pub use crate::spec_values::volume_growth::VolumeGrowth;
pub use crate::survival::Survive;

/// Passes the table to the macro `$make`. It has every key but `name`, in the order in which they are stored. A row is:
///
/// ```text
/// /// The key's text in the API's description and in the manual.
/// #[serde(…)]     The stored form. A new key must not be stored at its default, because older voters refuse unknown keys.
/// #[schema(…)]    The form in the API's description, if it differs from the type.
/// key: Type [= default], MayChange [since FORMAT] [=>
///     /// The key's text in a change.
///     plain|special Type [as Form]];
/// ```
///
/// A `plain` value of a change replaces the spec's. `SpecChange::apply_to` has a rule for each `special` one.
#[macro_export]
#[rustfmt::skip]
macro_rules! spec_keys { ($make:ident) => { $make! {
    /// The project whose quotas and tokens apply to the cluster. If absent, the project of the token, or else `default`.
    #[serde(default, deserialize_with = "super::project::read", skip_serializing_if = "Option::is_none")]
    project: Option<String>, Always since CONSOLE =>
        /// Moves the cluster to this project, or back to `default`. Only an admin may. The cluster's passwords do not change.
        special String;
    /// Number of members, including the leader: 1 to 7. Default 3.
    #[serde(default = "three")]
    #[schema(default = 3)]
    members: u8 = three(), Always =>
        /// Number of members, including the leader. Each new member is placed on a separate node. If the number is reduced,
        /// the least useful members leave (never the leader), and their data is deleted.
        special u8;
    /// Number of warm standbys beyond `members`: 0 to 3. They serve no clients, and become readers or replace lost members
    /// without a copy.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schema(default = 0)]
    warm: u8, Always since FLEET =>
        /// Number of warm standbys beyond `members`: 0 to 3. They serve no clients, and become readers or replace lost members
        /// without a copy.
        plain u8;
    /// How many standbys must have a commit on disk before it is acknowledged. Default 1, or 0 with one member.
    #[serde(default)]
    sync_replicas: Option<u8>, Always =>
        /// How many standbys must have a commit on disk before it is acknowledged.
        special u8;
    /// What happens when fewer than `sync_replicas` standbys are available. `strict`: commits wait. `available`:
    /// commits continue with fewer standbys. `asynchronous`: commits never wait.
    #[serde(default)]
    #[schema(default = "strict", value_type = String)]
    durability: Durability, Always =>
        /// `strict`, `available` or `asynchronous`.
        plain Durability as String;
    /// `zone` or `region`: only standbys outside of the leader's zone or region acknowledge commits, and members are
    /// placed so that a failover follows its loss. `host`: any standby acknowledges.
    #[serde(default, skip_serializing_if = "Survive::is_host")]
    #[schema(default = "host", value_type = String)]
    survive: Survive, Always since SURVIVAL =>
        /// `host`, `zone` or `region`. The operation ends when only standbys outside of the leader's count.
        plain Survive as String;
    /// The database to create for the application.
    #[serde(default = "app")]
    #[schema(default = "app")]
    database: String = app(), Never;
    /// The role that owns the database and logs in with a password.
    #[serde(default = "app")]
    #[schema(default = "app")]
    owner: String = app(), Never;
    /// The major version of Postgres. By default the newest that enough nodes have. Only `cluster upgrade` changes it later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    postgres: Option<u16>, Never since SAFEGUARDS;
    /// `process`: Postgres runs from the host's packages, as the node's `run_as`. `container`: it runs as the cluster's own user, in its
    /// own root directory. `vm`: it runs from `image` in a microVM. By default `container` with an image, and otherwise `process`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    runtime: Option<Runtime>, WithSettings since RUNTIMES =>
        /// `process` or `container`. It takes effect on each member when it restarts. `process` needs a spec without image and egress.
        special Runtime as String;
    /// The name of the image that members run from. If absent, they run from their hosts' packages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    image: Option<String>, WithSettings since RUNTIMES =>
        /// The name of an image with the cluster's major version. It takes effect on each member when it restarts. With `none`, the
        /// members use their hosts' packages, and stay in containers.
        special String;
    /// The hosts and networks that Postgres may connect to from a container, at most 64, such as `db.example.com:5432` or
    /// `10.0.0.0/24`. The cluster's members and sources, its LDAP server and DNS are always allowed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(value_type = Vec<String>)]
    egress: BTreeSet<Destination>, Always since RUNTIMES =>
        /// Replaces the destinations that Postgres may connect to from a container; `[]` removes them.
        special BTreeSet<Destination> as Vec<String>;
    /// The default locale of the databases, such as `en_US.UTF-8`. By default `C.UTF-8`, or `C` with another encoding than
    /// `UTF8`. It cannot be changed later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    locale: Option<String>, Never since SAFEGUARDS;
    /// The default encoding of the databases. By default `UTF8`, or that of the locale. It cannot be changed later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoding: Option<String>, Never since SAFEGUARDS;
    /// What happens when the leader's Postgres exits on a healthy node. `failover`: an election begins at once.
    /// `restart`: the old leader is preferred if it is back within two seconds, at most twice in ten minutes. With either value, a
    /// `strict` cluster prefers a leader that every new sync set needs, such as that of two members, at most twice in ten minutes.
    #[serde(default, skip_serializing_if = "OnLeaderCrash::is_default")]
    #[schema(default = "failover", value_type = String)]
    on_leader_crash: OnLeaderCrash, Never;
    /// `zone`: in each zone other than the leader's, one standby replicates from the leader and the others replicate
    /// from it, provided that the sync set keeps one more standby than a commit needs.
    #[serde(default, skip_serializing_if = "Cascade::is_none")]
    #[schema(default = "none", value_type = String)]
    cascade: Cascade, Always =>
        /// `none` or `zone`.
        plain Cascade as String;
    /// Postgres settings, except those that the cluster's safety depends on.
    #[serde(default)]
    settings: BTreeMap<String, String>, WithSettings;
    /// The Postgres settings that pgstead chooses: those for an `ssd`, those for an `hdd`, or `off` for none. A new, empty cluster gets
    /// `ssd` if the key is absent. Any other cluster then keeps what it has. The spec's own `settings` win.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    tuning: Option<Tuning>, WithSettings since SITES =>
        /// `ssd`, `hdd` or `off`. The members load or unload `pg_stat_statements` when they restart.
        plain Tuning as String;
    /// CPUs that each member reserves on its node, such as `2` or `0.5`, with up to three decimals. With it, a node that lacks the CPUs
    /// or the memory is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>, minimum = 0.01, maximum = 4096)]
    cpu: Option<Cpus>, Always since FLEET =>
        /// CPUs that each member reserves on its node, such as `2` or `0.5`, with up to three decimals. 0 removes it.
        special Cpus as f64;
    /// The most CPUs that each member may use, even on an idle node. At least `cpu`, and at least 0.1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>, minimum = 0.1, maximum = 4096)]
    cpu_limit: Option<Cpus>, Always since FLEET =>
        /// The most CPUs that each member may use, even on an idle node. At least `cpu`, and at least 0.1. 0 removes it.
        special Cpus as f64;
    /// The cluster's share of a contended node, 1 to 100; 1 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    weight: Option<u16>, Always since FLEET =>
        /// The cluster's share of a contended node, 1 to 100; 1 by default. 0 removes it.
        special u16;
    /// Memory for each member's Postgres, such as `8GB`. Settings are derived from it unless they are set explicitly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    memory: Option<MemorySize>, WithSettings since SETTINGS_CHANGE =>
        /// Memory for each member's Postgres, such as `8GB`. Settings are derived from it unless they are set explicitly.
        /// `none` removes it.
        special MemoryWanted as String;
    /// Used to derive settings if `memory` is absent: a quarter of the hosts' remaining memory when the cluster was
    /// created. It is not a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    memory_default: Option<MemorySize>, Never;
    /// When planned work may disturb clients, in UTC, such as `Sun 02:00-04:00`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    maintenance_window: Option<String>, WithSettings =>
        /// When planned work may disturb clients, such as `Sun 02:00-04:00`; `none` removes the window.
        special String;
    /// Lets the controller switch the leader over, or move a standby, to take load off a node that has been busy for 30 minutes. With
    /// a `maintenance_window`, it does so only in that window. If absent, it is on for a cluster that has a window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rebalance: Option<bool>, Always since RIGHTS =>
        /// Whether the controller may switch the leader over, or move a standby, to take load off a busy node.
        plain bool;
    /// How much WAL a replication slot may retain on the leader: a size such as `8GB` (at least 256MB), or `auto` for a
    /// share of the volume's space. Slots that exceed it are invalidated, the furthest behind first.
    #[serde(default, skip_serializing_if = "WalBudget::is_default")]
    #[schema(default = "auto", value_type = String)]
    slot_wal_budget: WalBudget, Always =>
        /// `auto`, or a size such as `8GB`.
        plain WalBudget as String;
    /// Creates a role for consumers of logical slots (see `getConnection`). The role can create slots once every member
    /// has restarted with this setting. On Postgres 17 and later, a slot survives a change of leader if it was created
    /// with `failover => true`. On older versions it survives if it was created before the standbys last started.
    #[serde(default, skip_serializing_if = "is_not")]
    #[schema(default = false)]
    logical_replication: bool, Always =>
        /// `true` takes effect on each member when it restarts. `false` locks consumers out immediately; remaining slots
        /// are kept, and so is the `wal_level` that they need.
        plain bool;
    /// Size of each member's volume, such as `200GB` (at least 512MB); the pool's setting if absent. Volumes grow while
    /// the cluster runs, and never shrink. Volumes in `dir` pools have no size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    volume_size: Option<VolumeSize>, Always =>
        /// Size of each member's volume, such as `200GB`. Larger volumes do not shrink.
        plain VolumeSize as String;
    /// A nearly full volume grows automatically up to this size. If absent, there is no automatic growth.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    volume_limit: Option<VolumeSize>, Always =>
        /// A nearly full volume grows automatically up to this size.
        plain VolumeSize as String;
    /// When a volume grows and by how much: a percentage or a size, at least 64MB.
    #[serde(default, skip_serializing_if = "VolumeGrowth::is_default")]
    #[schema(default = "below 20% add 25%", value_type = String)]
    volume_growth: VolumeGrowth, Always =>
        /// When a volume grows and by how much, such as `below 20% add 25%`.
        plain VolumeGrowth as String;
    /// Size of a separate WAL volume for each member, such as `20GB`; at least twice `max_wal_size`. It keeps WAL and
    /// data from using up each other's space. If absent, they share one volume. Existing WAL volumes grow, but a member
    /// that was created without one does not get one. Not available in `dir` pools.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    wal_volume_size: Option<VolumeSize>, Always =>
        /// Size of the separate WAL volume, such as `20GB`, for new members and members that already have one.
        plain VolumeSize as String;
    /// How often to snapshot the leader's volume and how long to keep the snapshots, such as `every 6h keep 7d`, or
    /// `off`. Units are minutes (`m`), hours or days. The shortest interval is 5 minutes, and at most 90 are kept.
    #[serde(default, skip_serializing_if = "SnapshotSchedule::is_off")]
    #[schema(default = "off", value_type = String)]
    snapshots: SnapshotSchedule, Always =>
        /// A snapshot schedule such as `every 6h keep 7d`, or `off`.
        plain SnapshotSchedule as String;
    /// The repositories that get its WAL and its backups, by name. Without one it has no backups.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(value_type = Vec<String>)]
    repositories: BTreeSet<String>, Always since BACKUPS =>
        /// The names of all the cluster's repositories. An empty list turns backups off.
        plain BTreeSet<String>;
    /// `false` says that the cluster needs no backups, and silences the finding `no_backups`. It stops no backups.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    #[schema(default = true)]
    backups_needed: bool = true, Always since SITES =>
        /// `false` silences the finding `no_backups`.
        plain bool;
    /// How often backups are taken and which are kept, by age or count: such as `daily keep 14d, weekly keep 8`.
    /// `daily at 02:00` and `weekly on sunday at 02:00` fix the time, in UTC.
    #[serde(default, skip_serializing_if = "BackupSchedule::is_default")]
    #[schema(default = "daily keep 14d", value_type = String)]
    backups: BackupSchedule, Always since BACKUPS =>
        /// A backup schedule such as `daily keep 14d, weekly keep 8w`.
        plain BackupSchedule as String;
    /// How far back point-in-time recovery reaches, in `min` (or `m`), `h`, `d`, `w`, `mo` or `y`.
    #[serde(default, skip_serializing_if = "RecoveryWindow::is_default")]
    #[schema(default = "7d", value_type = String)]
    recovery_window: RecoveryWindow, Always since BACKUPS =>
        /// How far back point-in-time recovery reaches, such as `7d`.
        plain RecoveryWindow as String;
    /// How often to run a test restore: `off`, `daily`, `weekly`, `monthly`, or an interval such as `every 3d`.
    #[serde(default, skip_serializing_if = "DrillSchedule::is_default")]
    #[schema(default = "off", value_type = String)]
    drills: DrillSchedule, Always since BACKUPS =>
        /// How often to run a test restore, such as `weekly`, or `off`.
        plain DrillSchedule as String;
    /// The repository that new standbys get their data from. Without one they copy the leader or a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    build_from: Option<String>, Always =>
        /// The repository that new standbys get their data from, or `none`.
        special String;
    /// How long a node may be lost before its member is replaced on another node, such as `10m`, or `off`. Units are
    /// seconds (`s`, at least 10), minutes, hours or days.
    #[serde(default, skip_serializing_if = "ReplaceAfter::is_default")]
    #[schema(default = "10m", value_type = String)]
    replace_after: ReplaceAfter, Always =>
        /// How long a node may be lost before its member is replaced, such as `10m`, or `off`.
        plain ReplaceAfter as String;
    /// Begins to copy the successor of a member when its node has been silent for a minute, if another node has room for it.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    #[schema(default = true)]
    early_copies: bool = true, Always since RIGHTS =>
        /// Whether the successor of a member on a silent node is copied before `replace_after`. `false` also deletes such copies.
        plain bool;
    /// How long the cluster may be without a session before it is stopped until the next login, such as `30m`, or `off`. Units are
    /// seconds (`s`, at least 10), minutes, hours or days.
    #[serde(default, skip_serializing_if = "SleepAfter::is_off")]
    #[schema(default = "off", value_type = String)]
    sleep_after: SleepAfter, Always since FLEET =>
        /// How long the cluster may be without a session before it sleeps, such as `30m`, or `off`.
        plain SleepAfter as String;
    /// The regions allowed for members, at most 20; any region if empty.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    regions: BTreeSet<String>, Always =>
        /// The regions allowed for new members; any region if empty. Members in other regions stay until they are moved.
        plain BTreeSet<String>;
    /// The leader's home regions, at most 7, the preferred one first. A failover prefers them among equal standbys, and
    /// the leader returns there by a switchover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    leader_regions: Vec<String>, Always since REGIONS =>
        /// The leader's home regions, the preferred one first; `[]` removes them. After a switchover to a named member, the
        /// leader returns home only when this field is given again.
        plain Vec<String>;
    /// The number of members in each region, such as `{ eu = 2, us = 1 }`. The counts must add up to `members`. No
    /// member, replacement or fork is placed in another region.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, u8>)]
    members_in: MembersIn, Always since REGIONS =>
        /// The number of members in each region; `{}` removes the rule. It also sets `members`. Members move until the
        /// counts match, and the data and snapshots of removed members are deleted.
        plain BTreeMap<String, u8>;
    /// Minimum number of zones that the members span, from 1 to the number of members. A new member is refused unless
    /// the cluster then meets the minimum or comes closer to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zones_min: Option<u8>, Always =>
        /// New members are placed so that the cluster spans at least this many zones; 1 removes the requirement.
        plain u8;
    /// The class of pool for members' volumes; the class of each node's first pool if absent. Existing volumes do not
    /// move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    storage_class: Option<String>, Always =>
        /// The class of pool for new members. Existing volumes do not move.
        plain String;
    /// Weights for the score that ranks nodes which spread members equally well: any of `latency`, `free`, `health` and
    /// `idle`, 0 to 100 each, not all 0. Omitted terms keep their default weight.
    #[serde(default, skip_serializing_if = "PlacementWeights::is_default")]
    #[schema(default = "latency=10,free=30,health=20,idle=40", value_type = String)]
    placement_weights: PlacementWeights, Always =>
        /// Weights for any of the terms of a node's score, such as `latency=10,free=30,health=20,idle=40`.
        plain PlacementWeights as String;
    /// Limits on how much each member's Postgres may read and write on its volume's device. They can be changed while
    /// it runs. By default there is no limit.
    #[serde(default, skip_serializing_if = "IoLimits::is_none")]
    #[schema(value_type = schema::IoLimitsSchema)]
    io_limits: IoLimits, Always =>
        /// Replaces all I/O limits; `{}` removes them.
        plain IoLimits as schema::IoLimitsSchema;
    /// The bounds within which pgstead chooses the readers, CPU and memory. By default the size is fixed.
    #[serde(default, skip_serializing_if = "Autoscale::is_off")]
    #[schema(value_type = schema::AutoscaleSchema)]
    autoscale: Autoscale, Always since FLEET =>
        /// Replaces the whole table. `{}` ends autoscaling: the readers leave, and CPU and memory return to the spec's values.
        plain Autoscale as schema::AutoscaleSchema;
    /// Roles that must exist besides the owner, by name. Other roles are left alone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, schema::RoleSchema>)]
    roles: Roles, WithSettings since SETTINGS_CHANGE =>
        /// Replaces the roles in the spec. A role that is removed from the spec stays in Postgres.
        plain Roles as BTreeMap<String, schema::RoleSchema>;
    /// Databases that must exist, by name, with their extensions. Other databases are left alone.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, schema::DatabaseSchema>)]
    databases: Databases, WithSettings since SETTINGS_CHANGE =>
        /// Replaces the databases in the spec. A database that is removed from the spec stays in Postgres.
        plain Databases as BTreeMap<String, schema::DatabaseSchema>;
    /// The names under which clients reach the cluster, besides the names of the hosts.
    #[serde(default, skip_serializing_if = "TlsSpec::is_default")]
    #[schema(value_type = schema::TlsSchema)]
    tls: TlsSpec, Always =>
        /// Replaces the names under which clients reach the cluster; `{}` removes them.
        plain TlsSpec as schema::TlsSchema;
    /// Which clients are admitted, and how each role logs in. By default, every client with TLS is admitted and logs in by
    /// SCRAM.
    #[serde(default, skip_serializing_if = "ClientRules::is_default")]
    #[schema(value_type = schema::ClientRulesSchema)]
    clients: ClientRules, Always =>
        /// Replaces all rules for clients; `{}` removes them. Sessions that the new rules refuse are ended.
        plain ClientRules as schema::ClientRulesSchema;
    /// How gateways keep, pool and limit the sessions of clients.
    #[serde(default, skip_serializing_if = "GatewaySpec::is_default")]
    #[schema(value_type = schema::GatewaySchema)]
    gateway: GatewaySpec, Always since SESSIONS =>
        /// Replaces the whole table: an omitted key gets its default, and `{}` restores all defaults.
        plain GatewaySpec as schema::GatewaySchema;
    /// A second form of the server log for auditors: JSON or CSV, kept by size and age, and sent to syslog. Not available in microVMs.
    #[serde(default, skip_serializing_if = "LogSpec::is_default")]
    #[schema(value_type = schema::LogSchema)]
    log: LogSpec, WithSettings since OPERATOR =>
        /// Replaces the whole table; `{}` leaves only the text log. The first format takes effect on each member when it restarts.
        plain LogSpec as schema::LogSchema;
    /// How the members on some hosts differ, by a node's name or by `label:NAME`. At most 16 rules.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, schema::HostRuleSchema>)]
    hosts: HostRules, WithSettings since OPERATOR =>
        /// Replaces the rules for members that differ; `{}` removes them. A leader that may no longer lead hands over.
        plain HostRules as BTreeMap<String, schema::HostRuleSchema>;
} } }

/// Whether a key of a running cluster can change, and by which entry of the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MayChange {
    Never,
    Always,
    /// By `ClusterChange::ChangeSettings` only.
    WithSettings,
}

/// One row of the table.
pub struct Key {
    pub name: &'static str,
    pub may_change: MayChange,
    /// The record's format version that any value but the default needs, or 0.
    pub since: u32,
    differs: fn(&ClusterSpec, &ClusterSpec) -> bool,
}

macro_rules! default_or {
    () => {
        Default::default()
    };
    ($value:expr) => {
        $value
    };
}

macro_rules! spec_and_keys {
    ($(
        $(#[doc = $doc:tt])+ #[serde $serde:tt] $(#[schema $schema:tt])?
        $key:ident: $kind:ty $(= $default:expr)?, $may_change:ident $(since $format:ident)?
        $(=> $(#[doc = $change_doc:tt])+ $rule:ident $change:ty $(as $form:ty)?)?;
    )*) => {
        /// The desired configuration of a cluster. Unknown keys are refused.
        #[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct ClusterSpec {
            /// The cluster's name, which is unique in the deployment.
            pub name: String,
            $($(#[doc = $doc])+ #[serde $serde] pub $key: $kind,)*
        }

        impl ClusterSpec {
            /// A spec with every default.
            pub fn named(name: &str) -> Self {
                Self { name: name.to_string(), $($key: default_or!($($default)?),)* }
            }
        }

        pub static KEYS: &[Key] = &[
            Key { name: "name", may_change: MayChange::Never, since: 0, differs: |one, other| one.name != other.name },
            $(Key {
                name: stringify!($key),
                may_change: MayChange::$may_change,
                since: 0 $(+ formats::$format)?,
                differs: |one, other| one.$key != other.$key,
            },)*
        ];
    };
}
spec_keys!(spec_and_keys);

/// The names of the keys that change in this way.
pub fn names_of_keys(may_change: MayChange) -> impl Iterator<Item = &'static str> {
    KEYS.iter().filter(move |key| key.may_change == may_change).map(|key| key.name)
}

/// A part of a spec that an older build does not know.
pub struct FormatNeeded {
    pub form: u32,
    /// The subject of the refusal.
    pub what: String,
    /// Whether the running gateways must know the version too.
    pub in_gateways: bool,
}

impl ClusterSpec {
    /// The keys that have another value in `other`.
    pub fn changed_keys(&self, other: &Self) -> Vec<&'static Key> {
        KEYS.iter().filter(|key| (key.differs)(self, other)).collect()
    }

    /// Whether the change from `before` needs the entry `ChangeSettings`.
    pub fn changes_settings_of(&self, before: &Self) -> bool {
        self.changed_keys(before).iter().any(|key| key.may_change == MayChange::WithSettings)
    }

    /// The format versions that the hosts must know before this spec is recorded. `clients` and `tls` wait for the cluster's
    /// certificates instead.
    pub fn formats_needed(&self) -> Vec<FormatNeeded> {
        let keys = self.changed_keys(&Self::named(&self.name)).into_iter().filter(|key| key.since > 0);
        let gateway = &self.gateway;
        // The table has no row for a key within a table, and does not know which keys the gateways act on.
        let parts = [
            (self.has_newer_object_options(), formats::SAFEGUARDS, "locale, encoding, createdb or such a name", false),
            (self.names_gateway_keys(), formats::SESSIONS, "[gateway] or the limits of a role", true),
            (self.backups.has_time_of_day(), formats::OPERATOR, "a time of day for backups", false),
            (self.roles.values().any(|role| role.revoke_removed), formats::OPERATOR, "revoke_removed", false),
            (self.setting("archive_command").is_some(), formats::OPERATOR, "archive_command", false),
            (gateway.reads.is_some(), formats::REGIONS, "gateway.reads", false),
            (gateway.shared_port || gateway.edges, formats::REGIONS, "gateway.shared_port or gateway.edges", false),
            (!gateway.own_ports, formats::FLEET, "gateway.own_ports", true),
            (!self.sleep_after.is_off(), formats::FLEET, "sleep_after", true),
        ];
        let parts = parts.into_iter().filter(|part| part.0).map(|(_, form, name, gateways)| (form, name, gateways));
        let all = keys.map(|key| (key.since, key.name, false)).chain(parts);
        all.map(|(form, name, in_gateways)| FormatNeeded { form, what: format!("a spec with {name}"), in_gateways })
            .collect()
    }
}

fn is_not(asked: &bool) -> bool {
    !asked
}
fn is_zero(count: &u8) -> bool {
    *count == 0
}
fn yes() -> bool {
    true
}
fn three() -> u8 {
    3
}
fn app() -> String {
    "app".to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_with_every_default_is_stored_as_the_first_version_stored_it() {
        let stored = r#"{"name":"app","members":3,"sync_replicas":null,"durability":"strict","database":"app","owner":"app","settings":{}}"#;
        assert_eq!(serde_json::to_string(&ClusterSpec::named("app")).unwrap(), stored);
        assert_eq!(serde_json::from_str::<ClusterSpec>(r#"{"name":"app"}"#).unwrap(), ClusterSpec::named("app"));
        assert!(ClusterSpec::named("app").formats_needed().is_empty());
    }

    #[test]
    fn each_newer_key_needs_its_format_version() {
        for (keys, form, in_gateways) in [
            (r#""survive":"zone""#, formats::SURVIVAL, false),
            (r#""roles":{"etl":{"createdb":true}}"#, formats::SAFEGUARDS, false),
            (r#""roles":{"etl":{"pool_size":5}}"#, formats::SESSIONS, true),
            (r#""leader_regions":["eu"]"#, formats::REGIONS, false),
            (r#""members_in":{"eu":3}"#, formats::REGIONS, false),
            (r#""gateway":{"edges":true}"#, formats::REGIONS, false),
            (r#""project":"shop""#, formats::CONSOLE, false),
            (r#""sleep_after":"1h""#, formats::FLEET, true),
            (r#""backups":"daily at 02:00 keep 7""#, formats::OPERATOR, false),
            (r#""roles":{"etl":{"revoke_removed":true}}"#, formats::OPERATOR, false),
            (r#""tuning":"ssd""#, formats::SITES, false),
            (r#""backups_needed":false"#, formats::SITES, false),
            (r#""image":"gis""#, formats::RUNTIMES, false),
        ] {
            let spec: ClusterSpec = serde_json::from_str(&format!(r#"{{"name":"app",{keys}}}"#)).unwrap();
            let needs = spec.formats_needed().iter().map(|need| (need.form, need.in_gateways)).max();
            assert_eq!(needs, Some((form, in_gateways)), "{keys}");
        }
    }
}
