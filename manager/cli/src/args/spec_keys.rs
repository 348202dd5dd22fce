//! The options that set keys of a spec. `cluster create`, `import` and `update` share them.

use super::autoscale::AutoscaleKeyArgs;
use super::backups::BackupPolicyArgs;
use super::common::setting;
use super::gateway::GatewayKeyArgs;
use super::io_limits::IoLimitArgs;
use super::placement::PlacementArgs;
use clap::{Arg, Args};
use pgstead_api::SpecChange;
use pgstead_types::spec::keys::*;
use pgstead_types::spec::{members_of, set_host_rule};

#[derive(Args, Clone, Debug)]
pub struct SpecKeyArgs {
    /// Create the cluster in this project [default: the project of your token, or default]
    #[arg(long, value_name = "PROJECT")]
    pub project: Option<String>,
    /// Number of members, including the leader: 1 to 7 [default: 3]
    #[arg(long, value_name = "N")]
    pub members: Option<u8>,
    /// Number of warm standbys beyond --members: 0 to 3. They serve no clients, and replace a lost member without a copy
    #[arg(long, value_name = "N")]
    pub warm: Option<u8>,
    /// How many standbys must have a commit on disk before it is acknowledged [default: 1; 0 with one member or
    /// asynchronous durability]
    #[arg(long, value_name = "K")]
    pub sync_replicas: Option<u8>,
    /// What happens when too few standbys are available. strict: commits wait. available: after a short delay, commits
    /// continue with fewer standbys or none, and pgstead reports it. asynchronous: commits never wait; a failover may
    /// lose those that no standby has received, and pgstead reports how much [default: strict]
    #[arg(long, value_name = "HOW", value_parser = durability)]
    pub durability: Option<Durability>,
    /// zone: in each zone other than the leader's, one standby replicates from the leader and the others replicate from
    /// it, provided that the sync set keeps one more standby than a commit needs. none: all standbys replicate from the
    /// leader [default: none]
    #[arg(long, value_name = "HOW", value_parser = cascade)]
    pub cascade: Option<Cascade>,
    #[command(flatten)]
    pub runtime: super::runtime::RuntimeArgs,
    /// A Postgres setting; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = setting)]
    pub set: Vec<(String, String)>,
    /// Let pgstead choose Postgres settings for this kind of disk: ssd, hdd, or off for none. `cluster show` lists them, and
    /// --set wins [default: ssd for a new, empty cluster]
    #[arg(long, value_name = "DISK", value_parser = tuning)]
    pub tuning: Option<Tuning>,
    /// Memory for each member, such as 8GB. pgstead derives Postgres settings from it unless you set them, and
    /// fails queries that need more [default: settings for a quarter of the hosts' remaining memory, and no limit]
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<MemoryWanted>,
    #[command(flatten)]
    pub resources: super::resources::ResourceArgs,
    /// When planned work may disturb clients, in UTC, such as "Sun 02:00-04:00"
    #[arg(long, value_name = "WINDOW")]
    pub maintenance_window: Option<String>,
    /// How much WAL a replication slot may retain on the leader: a size such as 8GB, or auto for a share of the
    /// volume's space. Slots that exceed it are invalidated, the furthest behind first [default: auto]
    #[arg(long, value_name = "SIZE")]
    pub slot_wal_budget: Option<WalBudget>,
    /// Preview. Create a role for consumers of logical slots (change data capture, subscriptions). On Postgres 17 and later, a
    /// slot survives a change of leader if it was created with failover => true. On older versions it survives if it
    /// was created before the standbys last started
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub logical_replication: Option<bool>,
    /// Preview. Size of each member's volume, such as 200GB; lvm pools only [default: the pool's setting]
    #[arg(long, value_name = "SIZE")]
    pub volume_size: Option<VolumeSize>,
    /// Preview. Grow a nearly full volume automatically, up to this size
    #[arg(long, value_name = "SIZE")]
    pub volume_limit: Option<VolumeSize>,
    /// Preview. When and how much a volume grows, such as "below 20% add 25%": a threshold of free space, then a percentage or
    /// size to add
    #[arg(long, value_name = "RULE")]
    pub volume_growth: Option<VolumeGrowth>,
    /// Preview. Give each member a separate WAL volume of this size, such as 20GB, so that WAL and data cannot use up each
    /// other's space; lvm pools only
    #[arg(long, value_name = "SIZE")]
    pub wal_volume_size: Option<VolumeSize>,
    /// How often to snapshot the leader's volume and how long to keep the snapshots, such as "every 6h keep 7d". In a
    /// dir pool each snapshot is a copy
    #[arg(long, value_name = "SCHEDULE")]
    pub snapshots: Option<SnapshotSchedule>,
    /// How long a node may be lost before its member is replaced on another node, such as 1h; or off [default: 10m]
    #[arg(long, value_name = "TIME")]
    pub replace_after: Option<ReplaceAfter>,
    /// Begin to copy a member's successor when its node has been silent for a minute. A new cluster has true
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub early_copies: Option<bool>,
    /// Let the controller switch over or move standbys to take load off busy nodes, within the maintenance window if there is one. By
    /// default, a cluster with a window allows it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub rebalance: Option<bool>,
    /// How long the cluster may be without a session before it is stopped until the next login, such as 30m; or off
    #[arg(long, value_name = "TIME")]
    pub sleep_after: Option<SleepAfter>,
    /// A DNS name or address by which clients reach the gateways, such as that of a load balancer; may be repeated.
    /// Certificates are valid for it, and connection strings use the first one
    #[arg(long = "server-name", value_name = "NAME", value_parser = server_name)]
    pub server_names: Vec<String>,
    /// How the member on a node differs, such as db3.leads=false or label:small.memory=2GB; may be repeated. The keys are leads,
    /// priority, acknowledges, serves_reads, memory and settings.NAME. The value default removes a key, and db3=none a rule
    #[arg(long = "host-rule", value_name = "HOST.KEY=VALUE")]
    pub host_rules: Vec<String>,
    #[command(flatten)]
    pub placement: PlacementArgs,
    #[command(flatten)]
    pub backup: BackupPolicyArgs,
    #[command(flatten)]
    pub io_limits: IoLimitArgs,
    #[command(flatten)]
    pub gateway: GatewayKeyArgs,
    #[command(flatten)]
    pub autoscale: AutoscaleKeyArgs,
    /// A key of the log for auditors: format=json or csv, keep_size=1GB, keep_for=30d, syslog=HOST:PORT; may be repeated. KEY=none
    /// removes one key, and off removes all
    #[arg(long, value_name = "KEY=VALUE")]
    pub log: Vec<String>,
}

/// The word `none` clears other options. Here it would become the host of every connection string.
fn server_name(name: &str) -> Result<String, &'static str> {
    match name {
        "none" => Err("expected a DNS name or an address; --no-server-names removes a cluster's names"),
        _ => Ok(name.to_string()),
    }
}

impl SpecKeyArgs {
    /// Adds the options to the change from a spec file. Options for single keys of a table start from the file's table, or that of `held`.
    pub fn over(&self, file: SpecChange, held: &ClusterSpec) -> Result<SpecChange, String> {
        let Self { placement, backup, resources, .. } = self;
        let io_limits = file.io_limits.unwrap_or(held.io_limits);
        let gateway = file.gateway.as_ref().unwrap_or(&held.gateway);
        let mut hosts = file.hosts.as_ref().unwrap_or(&held.hosts).clone();
        for rule in &self.host_rules {
            set_host_rule(&mut hosts, rule).map_err(|why| format!("--host-rule: {why}"))?;
        }
        let options = SpecChange {
            hosts: (!self.host_rules.is_empty()).then_some(hosts),
            project: self.project.clone(),
            members: self.members.or(placement.home.members_in.as_ref().and_then(members_of)),
            warm: self.warm,
            sync_replicas: self.sync_replicas,
            durability: self.durability,
            cascade: self.cascade,
            settings: self.set.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect(),
            tuning: self.tuning,
            memory: self.memory,
            cpu: resources.cpu,
            cpu_limit: resources.cpu_limit,
            weight: resources.weight,
            maintenance_window: self.maintenance_window.clone(),
            slot_wal_budget: self.slot_wal_budget,
            logical_replication: self.logical_replication,
            volume_size: self.volume_size,
            volume_limit: self.volume_limit,
            volume_growth: self.volume_growth,
            wal_volume_size: self.wal_volume_size,
            snapshots: self.snapshots,
            replace_after: self.replace_after,
            early_copies: self.early_copies,
            rebalance: self.rebalance,
            sleep_after: self.sleep_after,
            tls: (!self.server_names.is_empty()).then(|| TlsSpec { names: self.server_names.clone() }),
            regions: (!placement.regions.is_empty()).then(|| placement.regions.iter().cloned().collect()),
            leader_regions: placement.home.leader_regions(),
            members_in: placement.home.members_in.clone(),
            zones_min: placement.zones_min,
            survive: placement.survive,
            storage_class: placement.storage_class.clone(),
            placement_weights: placement.placement_weights,
            repositories: backup.repositories(),
            backups_needed: backup.backups_needed,
            backups: backup.backups.clone(),
            recovery_window: backup.recovery_window,
            drills: backup.drills,
            build_from: backup.build_from.clone(),
            io_limits: self.io_limits.is_said().then(|| self.io_limits.over(io_limits)),
            gateway: (!self.gateway.is_empty()).then(|| self.gateway.over(gateway)).transpose()?,
            log: super::table_keys::over("--log", &self.log, file.log.as_ref().unwrap_or(&held.log).in_words())?,
            autoscale: self.autoscale.over(file.autoscale.unwrap_or(held.autoscale))?,
            ..SpecChange::default()
        };
        Ok(self.runtime.over(options).or(file))
    }
}

/// Rewords an option for `cluster update`, where an absent option keeps the present value.
pub(super) fn for_running_cluster(option: Arg) -> Arg {
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    let help = help.split(" [default: ").next().unwrap_or_default();
    let help = match option.get_id().as_str() {
        "project" => "Move the cluster to this project. Only an admin may".to_string(),
        "set" => "Change a Postgres setting; may be repeated. Postgres checks the value first".to_string(),
        "regions" => "Place new members in this region only; may be repeated. Members that are elsewhere stay until they are moved".to_string(),
        "server_names" => "A DNS name or address by which clients reach the gateways; may be repeated. These names replace the present ones".to_string(),
        "members" => format!("{help}. The data and the snapshots of removed members are deleted"),
        "durability" => format!("{help}. A change to or from asynchronous pauses clients briefly"),
        "logical_replication" => format!("{help}. It needs a `cluster restart`; false locks consumers out"),
        "volume_size" => format!("{help}. Volumes grow while Postgres runs, and never shrink"),
        "wal_volume_size" => format!("{help}. Existing members without a WAL volume do not get one"),
        "zones_min" => format!("{help}; 1 removes the requirement. Existing members do not move"),
        "storage_class" => format!("{help}. Existing volumes do not move"),
        "memory" | "maintenance_window" => format!("{help}. `none` removes it"),
        "snapshots" => format!("{help}. `off` ends them"),
        _ if option.get_help().is_some_and(|text| text.to_string() != help) => help.to_string(),
        _ => return option,
    };
    option.help(help)
}

fn cascade(text: &str) -> Result<Cascade, String> {
    let all = [Cascade::None, Cascade::Zone];
    let found = all.into_iter().find(|cascade| cascade.as_str() == text);
    found.ok_or_else(|| format!("expected one of {}", all.map(Cascade::as_str).join(", ")))
}

fn tuning(text: &str) -> Result<Tuning, String> {
    let all = [Tuning::Ssd, Tuning::Hdd, Tuning::Off];
    let found = all.into_iter().find(|tuning| tuning.as_str() == text);
    found.ok_or_else(|| format!("expected one of {}", all.map(Tuning::as_str).join(", ")))
}

fn durability(text: &str) -> Result<Durability, String> {
    let all = [Durability::Strict, Durability::Available, Durability::Asynchronous];
    let found = all.into_iter().find(|durability| durability.as_str() == text);
    found.ok_or_else(|| format!("expected one of {}", all.map(Durability::as_str).join(", ")))
}
