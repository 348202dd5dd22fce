//! The body of a request that changes a cluster's spec.

use crate::runtime_consent::RuntimeConsent;
use crate::schema::ToSchema;
use pgstead_types::autoscale::Autoscale;
use pgstead_types::backups::{BackupSchedule, DrillSchedule, RecoveryWindow};
use pgstead_types::io_limits::IoLimits;
use pgstead_types::memory::MemoryWanted;
use pgstead_types::objects::{Databases, Roles};
use pgstead_types::placement::PlacementWeights;
use pgstead_types::replace_after::ReplaceAfter;
use pgstead_types::resources::Cpus;
use pgstead_types::settings::RestartWhen;
use pgstead_types::size::VolumeSize;
use pgstead_types::slots::WalBudget;
use pgstead_types::snapshot_schedule::SnapshotSchedule;
use pgstead_types::spec::clients::ClientRules;
use pgstead_types::spec::gateway::GatewaySpec;
use pgstead_types::spec::tls::TlsSpec;
use pgstead_types::spec::{Cascade, ClusterSpec, Destination, Durability, Runtime, members_of};
use pgstead_types::survival::Survive;
use pgstead_types::volume_growth::VolumeGrowth;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The fields to change. Omitted fields keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SpecChange {
    /// Moves the cluster to this project, or back to `default`. Only an admin may. The cluster's passwords do not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Number of members, including the leader. Each new member is placed on a separate node. If the number is reduced,
    /// the least useful members leave (never the leader), and their data is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<u8>,
    /// Number of warm standbys beyond `members`: 0 to 3. They serve no clients, and become readers or replace lost members
    /// without a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warm: Option<u8>,
    /// How many standbys must have a commit on disk before it is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_replicas: Option<u8>,
    /// `strict`, `available` or `asynchronous`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub durability: Option<Durability>,
    /// `host`, `zone` or `region`. The operation ends when only standbys outside of the leader's count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub survive: Option<Survive>,
    /// `auto`, or a size such as `8GB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub slot_wal_budget: Option<WalBudget>,
    /// `none` or `zone`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub cascade: Option<Cascade>,
    /// `true` takes effect on each member when it restarts. `false` locks consumers out immediately; remaining slots
    /// are kept, and so is the `wal_level` that they need.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical_replication: Option<bool>,
    /// Size of each member's volume, such as `200GB`. Larger volumes do not shrink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub volume_size: Option<VolumeSize>,
    /// A nearly full volume grows automatically up to this size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub volume_limit: Option<VolumeSize>,
    /// When a volume grows and by how much, such as `below 20% add 25%`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub volume_growth: Option<VolumeGrowth>,
    /// Size of the separate WAL volume, such as `20GB`, for new members and members that already have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub wal_volume_size: Option<VolumeSize>,
    /// A snapshot schedule such as `every 6h keep 7d`, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub snapshots: Option<SnapshotSchedule>,
    /// The names of all the cluster's repositories. An empty list turns backups off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repositories: Option<BTreeSet<String>>,
    /// A backup schedule such as `daily keep 14d, weekly keep 8w`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub backups: Option<BackupSchedule>,
    /// How far back point-in-time recovery reaches, such as `7d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub recovery_window: Option<RecoveryWindow>,
    /// How often to run a test restore, such as `weekly`, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub drills: Option<DrillSchedule>,
    /// The repository that new standbys get their data from, or `none`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build_from: Option<String>,
    /// How long a node may be lost before its member is replaced, such as `10m`, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub replace_after: Option<ReplaceAfter>,
    /// Whether the successor of a member on a silent node is copied before `replace_after`. `false` also deletes such copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early_copies: Option<bool>,
    /// Whether the controller may switch the leader over, or move a standby, to take load off a busy node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<bool>,
    /// How long the cluster may be without a session before it sleeps, such as `30m`, or `off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub sleep_after: Option<pgstead_types::sleep::SleepAfter>,
    /// The regions allowed for new members; any region if empty. Members in other regions stay until they are moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<BTreeSet<String>>,
    /// The leader's home regions, the preferred one first; `[]` removes them. After a switchover to a named member, the
    /// leader returns home only when this field is given again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_regions: Option<Vec<String>>,
    /// The number of members in each region; `{}` removes the rule. It also sets `members`. Members move until the
    /// counts match, and the data and snapshots of removed members are deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members_in: Option<BTreeMap<String, u8>>,
    /// New members are placed so that the cluster spans at least this many zones; 1 removes the requirement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zones_min: Option<u8>,
    /// The class of pool for new members. Existing volumes do not move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// Weights for any of the terms of a node's score, such as `latency=10,free=30,health=20,idle=40`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub placement_weights: Option<PlacementWeights>,
    /// Replaces all I/O limits; `{}` removes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::schema::IoLimitsSchema>)]
    pub io_limits: Option<IoLimits>,
    /// Replaces the whole table. `{}` ends autoscaling: the readers leave, and CPU and memory return to the spec's values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::schema::AutoscaleSchema>)]
    pub autoscale: Option<Autoscale>,
    /// Postgres settings to change; `null` resets one to its default. Other settings are unchanged. The cluster's own
    /// Postgres checks the values before anything is recorded.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, Option<String>>,
    /// Replaces the roles in the spec. A role that is removed from the spec stays in Postgres.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BTreeMap<String, crate::schema::RoleSchema>>)]
    pub roles: Option<Roles>,
    /// Replaces the databases in the spec. A database that is removed from the spec stays in Postgres.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<BTreeMap<String, crate::schema::DatabaseSchema>>)]
    pub databases: Option<Databases>,
    /// Replaces the names under which clients reach the cluster; `{}` removes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::schema::TlsSchema>)]
    pub tls: Option<TlsSpec>,
    /// Replaces all rules for clients; `{}` removes them. Sessions that the new rules refuse are ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::schema::ClientRulesSchema>)]
    pub clients: Option<ClientRules>,
    /// Replaces the whole table: an omitted key gets its default, and `{}` restores all defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<crate::schema::GatewaySchema>)]
    pub gateway: Option<GatewaySpec>,
    /// CPUs that each member reserves on its node, such as `2` or `0.5`, with up to three decimals. 0 removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>)]
    pub cpu: Option<Cpus>,
    /// The most CPUs that each member may use, even on an idle node. At least `cpu`, and at least 0.1. 0 removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<f64>)]
    pub cpu_limit: Option<Cpus>,
    /// The cluster's share of a contended node, 1 to 100; 1 by default. 0 removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u16>,
    /// Memory for each member's Postgres, such as `8GB`. Settings are derived from it unless they are set explicitly.
    /// `none` removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub memory: Option<MemoryWanted>,
    /// `process` or `container`. It takes effect on each member when it restarts. `process` needs a spec without image and egress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub runtime: Option<Runtime>,
    /// The name of an image with the cluster's major version. It takes effect on each member when it restarts. With `none`, the
    /// members use their hosts' packages, and stay in containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Replaces the destinations that Postgres may connect to from a container; `[]` removes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>)]
    pub egress: Option<BTreeSet<Destination>>,
    /// When planned work may disturb clients, such as `Sun 02:00-04:00`; `none` removes the window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<String>,
    /// When to restart members, one at a time, for settings that need a restart: `now` or `in_window`. If absent, those
    /// settings wait for the next restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub restart: Option<RestartWhen>,
    /// Accepts an image with another C library or ICU. Indexes on text must be rebuilt afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_collation_change: bool,
    /// Accepts that a change to `container` cuts subscriptions and foreign servers whose hosts are not in `egress`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_cut_connections: bool,
}

impl SpecChange {
    /// Checks a new backup schedule. The stored schedule is always accepted again.
    pub fn check_schedule(&self, stored: &ClusterSpec) -> Result<(), String> {
        self.backups.iter().filter(|new| **new != stored.backups).try_for_each(BackupSchedule::check_new)
    }

    /// The number of members that the change asks for, directly or by `members_in`.
    pub fn members_asked(&self) -> Option<u8> {
        self.members.or_else(|| self.members_in.as_ref().and_then(members_of))
    }

    /// Applies only `cpu`, `cpu_limit` and `weight`.
    pub fn apply_cpu_to(&self, spec: &mut ClusterSpec) {
        spec.cpu = self.cpu.map_or(spec.cpu, |cpus| (cpus.0 > 0).then_some(cpus));
        spec.cpu_limit = self.cpu_limit.map_or(spec.cpu_limit, |cpus| (cpus.0 > 0).then_some(cpus));
        spec.weight = self.weight.map_or(spec.weight, |weight| (weight > 0).then_some(weight));
    }

    /// Applies only `runtime`, `image` and `egress`.
    pub fn apply_runtime_to(&self, spec: &mut ClusterSpec) {
        let (before, written) = (spec.environment(), spec.runtime);
        spec.egress = self.egress.clone().unwrap_or(std::mem::take(&mut spec.egress));
        match self.image.as_deref() {
            None => {}
            // The removal of an image must not end the isolation that the image implied.
            Some("none") => (spec.runtime, spec.image) = (Some(before.runtime), None),
            Some(name) => {
                spec.runtime = written.filter(|runtime| *runtime != Runtime::Process);
                spec.image = Some(name.to_string());
            }
        }
        // The default is not written, because older clients refuse a spec with the key.
        spec.runtime =
            self.runtime.or(spec.runtime).filter(|runtime| *runtime != Runtime::Process || spec.image.is_some());
        if spec.environment() == before {
            spec.runtime = written;
        }
    }

    pub fn consent(&self) -> RuntimeConsent {
        RuntimeConsent { collation_change: self.allow_collation_change, cut_connections: self.allow_cut_connections }
    }

    pub fn apply_to(&self, mut spec: ClusterSpec) -> ClusterSpec {
        if let Some(project) = &self.project {
            spec.set_project(project);
        }
        spec.members = self.members_asked().unwrap_or(spec.members);
        spec.members_in = self.members_in.clone().unwrap_or(spec.members_in);
        spec.leader_regions = self.leader_regions.clone().unwrap_or(spec.leader_regions);
        spec.warm = self.warm.unwrap_or(spec.warm);
        spec.durability = self.durability.unwrap_or(spec.durability);
        spec.survive = self.survive.unwrap_or(spec.survive);
        spec.cascade = self.cascade.unwrap_or(spec.cascade);
        // An asynchronous cluster waits for no standby, so its earlier `sync_replicas` is dropped.
        let before = spec.sync_replicas.filter(|_| spec.durability != Durability::Asynchronous);
        spec.sync_replicas = self.sync_replicas.or(before);
        spec.slot_wal_budget = self.slot_wal_budget.unwrap_or(spec.slot_wal_budget);
        spec.logical_replication = self.logical_replication.unwrap_or(spec.logical_replication);
        spec.volume_size = self.volume_size.or(spec.volume_size);
        spec.volume_limit = self.volume_limit.or(spec.volume_limit);
        spec.volume_growth = self.volume_growth.unwrap_or(spec.volume_growth);
        spec.wal_volume_size = self.wal_volume_size.or(spec.wal_volume_size);
        spec.snapshots = self.snapshots.unwrap_or(spec.snapshots);
        spec.repositories = self.repositories.clone().unwrap_or(spec.repositories);
        spec.backups = self.backups.clone().unwrap_or(spec.backups);
        spec.recovery_window = self.recovery_window.unwrap_or(spec.recovery_window);
        spec.drills = self.drills.unwrap_or(spec.drills);
        spec.build_from = self.build_from.clone().or(spec.build_from).filter(|name| name != "none");
        spec.replace_after = self.replace_after.unwrap_or(spec.replace_after);
        spec.early_copies = self.early_copies.unwrap_or(spec.early_copies);
        spec.rebalance = self.rebalance.unwrap_or(spec.rebalance);
        spec.sleep_after = self.sleep_after.unwrap_or(spec.sleep_after);
        spec.regions = self.regions.clone().unwrap_or(spec.regions);
        spec.zones_min = self.zones_min.or(spec.zones_min);
        spec.storage_class = self.storage_class.clone().or(spec.storage_class);
        spec.placement_weights = self.placement_weights.unwrap_or(spec.placement_weights);
        spec.io_limits = self.io_limits.unwrap_or(spec.io_limits);
        spec.roles = self.roles.clone().unwrap_or(spec.roles);
        spec.autoscale = self.autoscale.unwrap_or(spec.autoscale);
        spec.databases = self.databases.clone().unwrap_or(spec.databases);
        spec.tls = self.tls.clone().unwrap_or(spec.tls);
        spec.clients = self.clients.clone().unwrap_or(spec.clients);
        spec.gateway = self.gateway.clone().unwrap_or(spec.gateway);
        self.apply_cpu_to(&mut spec);
        self.apply_runtime_to(&mut spec);
        spec.memory = self.memory.map_or(spec.memory, |MemoryWanted(memory)| memory);
        if let Some(window) = &self.maintenance_window {
            spec.maintenance_window = Some(window.clone()).filter(|window| window != "none");
        }
        // A client may send a spec back as it has read it.
        for (name, value) in self.settings.iter().filter(|(_, value)| value.as_deref() != Some(crate::HIDDEN)) {
            // Postgres ignores the case of names.
            spec.settings.retain(|held, _| !held.eq_ignore_ascii_case(name));
            spec.settings.extend(value.clone().map(|value| (name.clone(), value)));
        }
        spec
    }
}
