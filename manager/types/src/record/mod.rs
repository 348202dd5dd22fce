//! The replicated record: what all nodes must agree on, and nothing else. Heartbeats and measurements are not here.
//!
//! `state` has the recorded data, and `command` the entries of the Raft log. `transitions` applies an entry, which is the only way in which
//! the record changes.

mod activity;
mod chores;
mod command;
mod directory;
pub mod excerpt;
mod exposure;
mod index;
mod newer_fields;
mod node_loads;
mod refusal;
mod shared_events;
mod state;
mod transitions;

pub use crate::formats::*;
pub use crate::network::witness::WitnessRecord;
pub use activity::{Activity, Request};
pub use chores::Chore;
pub use command::{ClusterChange, Command, NewCluster, SourceChange};
pub use exposure::{Exposed, ExposedKind};
pub use node_loads::NodeLoad;
pub use refusal::Refusal;
pub use state::by_hand::{ActionCheck, ByHand, ByHandStep, MemberAction, MemberOperation, MemberStage};
pub use state::cluster::{ClusterPorts, ClusterRecord, Forked, Lifecycle, OverridesNoted};
pub use state::extras::{Duty, ExtraStep, Extras};
pub use state::follower_change::{FollowerChange, HandoverStep};
pub use state::following::{
    Following, FollowingEnd, RepositorySource, Seal, ServerSource, Source, StandbyStep, Successor,
};
pub use state::home::Home;
pub use state::keepers::{KEEPERS_MAX, KEEPERS_MIN, Keepers};
pub use state::leadership::{
    EpochConfig, EpochReason, ForcedEpoch, ForcedLoss, HistoryEntry, Leadership, LogFetch, PossibleLoss, Recovered,
    SetChange, SyncSet,
};
pub use state::losses::LeaderLoss;
pub use state::maintenance::{Maintenance, MaintenanceLock, MaintenanceStep};
pub use state::member::{Departed, MemberRecord, Moving, Standing};
pub use state::minor_version;
pub use state::operations::{CANCELLED, EventRecord, OperationKind, OperationRecord, OperationState};
pub use state::pause::{Pause, PauseChange};
pub use state::pending_requests::{
    Aside, Deleted, PastSwitchover, Planned, PreviousEnvironment, Restart, ScheduledSwitchover, Switchover, TakesPlace,
    Unproven,
};
pub use state::repository::{CatchUp, Drilled, Proven, RepositoryRecord, Restored, Seed};
pub use state::secrets::{ClusterSecrets, RolePasswords};
pub use state::sessions::KeptSessions;
pub use state::sources::{Import, Promotion};
pub use state::table_recovery::{Recovers, RecoveryStage, RecoveryStep, TableRecovery};
pub use state::{event_data, notices};
pub use transitions::apply::Applied;
pub use transitions::cancellation::Cancellable;
pub use transitions::extras::EXTRAS_MAX;
pub use transitions::members::DEPARTED_MAX;
pub use transitions::operator_requests::ASKED_BY_MAX;
pub use transitions::passwords::PasswordHeld;
pub use transitions::quorum_recovery::EVENTS_SKIPPED;
pub use transitions::soft_delete::{KEEP_DEFAULT, KEEP_MAX};

use crate::access::retries::Retries;
use crate::access::tokens::Tokens;
use crate::ids::{ClusterId, DeploymentId, MemberId, NodeId, OperationId, TokenId, WebhookId};
use crate::network::settings::NetworkSettings;
use crate::projects::Quotas;
use crate::secret::Secret;
use crate::server_address::{HostPort, ServerAddress, SslMode};
use crate::shared_map::SharedMap;
use crate::survival::{Place, Survive};
use crate::time::WallTime;
use crate::trust::authority::{Authorities, Authority};
use crate::trust::deployment::DeploymentTrust;
use crate::webhooks::recorded::Webhook;
use index::Key;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The record keeps only this many of the newest events. At a few hundred bytes each, they take well under a megabyte.
pub const EVENTS_MAX: usize = 1000;
/// Limits the ended operations in the record, to keep it small. The number of clusters limits the running operations.
pub const OPERATIONS_MAX: usize = 500;

/// The deployment's whole replicated state.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Record {
    /// The record's revision. It grows by one with every command that changed something, except notices and saved cursors.
    pub revision: u64,
    pub deployment: Option<Deployment>,
    #[serde(default)]
    pub nodes: SharedMap<NodeId, NodeRecord>,
    /// The ids of removed nodes. Their certificates are still valid, so this list is needed to reject them. It costs 16 bytes per node.
    #[serde(default)]
    pub removed_nodes: BTreeSet<NodeId>,
    #[serde(default)]
    pub clusters: SharedMap<ClusterId, ClusterRecord>,
    #[serde(skip)]
    pub index: index::ClusterIndex,
    #[serde(default)]
    pub operations: SharedMap<OperationId, OperationRecord>,
    #[serde(default)]
    pub join_tokens: BTreeMap<TokenId, JoinToken>,
    /// The running major upgrades, and the last one of each cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upgrades: BTreeMap<OperationId, crate::upgrades::Upgrade>,
    /// The backup repositories, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub repositories: BTreeMap<String, RepositoryRecord>,
    /// The results of restore drills, by repository name and cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drills: BTreeMap<String, BTreeMap<ClusterId, Drilled>>,
    /// The recent events, oldest first.
    #[serde(default, with = "shared_events")]
    pub events: VecDeque<Arc<EventRecord>>,
    /// Sequence number of the next event; never reused.
    #[serde(default)]
    pub next_event: u64,
    /// The findings and the unreachable nodes that have an event, and whose end has none yet.
    #[serde(default, skip_serializing_if = "is_default")]
    pub notices: notices::OpenNotices,
    /// The format version of the newest kind of entry that was applied, from [`ACCESS`] on; 0 before that.
    #[serde(default, skip_serializing_if = "is_default")]
    pub form: u32,
    #[serde(default, deserialize_with = "Tokens::read_linked", skip_serializing_if = "is_default")]
    pub tokens: Tokens,
    /// The projects with their quotas, by name. `default` exists without an entry; see [`Record::quotas_of`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub projects: BTreeMap<String, Quotas>,
    /// The sources of physical imports, by the id of the imported cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub imports: BTreeMap<ClusterId, Import>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub promotions: BTreeMap<ClusterId, Promotion>,
    /// The recent requests that had an `Idempotency-Key`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retries: Retries,
    #[serde(default, skip_serializing_if = "is_default")]
    pub trust: DeploymentTrust,
    #[serde(default, skip_serializing_if = "is_default")]
    pub keepers: Keepers,
    /// Only in a worker's [`excerpt`]: the directory's entries of all clusters. `clusters` then has only those that the worker needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<SharedMap<ClusterId, crate::network::directory::DirectoryCluster>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub links: BTreeMap<crate::ids::LinkId, crate::links::Link>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub network: NetworkSettings,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub webhooks: BTreeMap<WebhookId, Webhook>,
    #[serde(default, skip_serializing_if = "SharedMap::is_empty")]
    pub images: SharedMap<String, crate::images::Image>,
    /// The highest [`ClusterRecord::user`] so far. A number is never given twice, because a lost host may still have files of it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub users_given: u32,
    #[serde(default, skip_serializing_if = "Maintenance::is_unused")]
    pub maintenance: Maintenance,
    /// The pause of the whole deployment. Each cluster notes whether it holds for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<WitnessRecord>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub patience: crate::patience::Patience,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The identity, certificate authority and fixed settings of the whole installation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Deployment {
    pub id: DeploymentId,
    pub created_at: WallTime,
    pub ca_cert_pem: String,
    /// The CA's private key. Every voter holds it, because every voter can admit nodes.
    pub ca_key_pem: Secret,
    /// SHA-256 of the token `admin`, hexadecimal. The first change of access tokens moves it to [`Record::tokens`], and leaves it empty.
    pub admin_token_sha256: String,
    /// The first port of the range from which clusters get their ports.
    pub port_first: u16,
    /// The last port of the range from which clusters get their ports.
    pub port_last: u16,
    /// Further ranges for clusters. [`Record::port_ranges`] gives all of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_ports: Vec<crate::network::ports::PortRange>,
    /// How long a node may run primaries after its last answered report, in milliseconds.
    /// All controllers use the same value, because a new controller must wait out the leases that its predecessors granted.
    /// A long patience lengthens the grants.
    #[serde(default = "lease_ms")]
    pub lease_ms: u64,
}

/// The length of the lease for deployments that were created before the record stored a length.
fn lease_ms() -> u64 {
    crate::lease::LEASE_MS_DEFAULT
}

/// A host that runs the daemon.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeRecord {
    pub id: NodeId,
    pub name: String,
    /// Host name or IP address for everything on this node: daemon, Postgres, gateway.
    pub host: String,
    /// The port on which the node's daemon listens.
    pub port: u16,
    pub region: String,
    pub zone: String,
    /// From the node's configuration, for the rules of `[hosts]`. They need the format version [`OPERATOR`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub labels: BTreeSet<String>,
    /// The address that connection strings name in place of `host`. It needs the format version [`SITES`], as does `processor`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<std::net::IpAddr>,
    #[serde(default, skip_serializing_if = "crate::Processor::is_default")]
    pub processor: crate::Processor,
    /// Major versions of Postgres found on the node.
    pub postgres_majors: Vec<u16>,
    /// The names of the node's storage pools.
    pub pools: Vec<String>,
    pub joined_at: WallTime,
    /// Whether an operator has cordoned or drained the node.
    #[serde(default, skip_serializing_if = "NodeService::is_open")]
    pub service: NodeService,
}

/// Whether a node accepts new members and keeps its current ones. Only an operator sets this, never the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeService {
    #[default]
    Open,
    /// The node gets no new members.
    Cordoned,
    /// The node gets no new members, and its members are moved to other nodes.
    Draining,
    /// The node is compromised. No other node talks to it, and it leaves the record when its members are replaced. This is final.
    LockedOut,
}

impl NodeRecord {
    /// The rule for the spec's member on this node.
    pub fn rule_in(&self, spec: &crate::spec::ClusterSpec) -> crate::spec::HostRule {
        crate::spec::HostRule::of(&spec.hosts, &self.name, &self.labels)
    }
}

impl Record {
    /// The processor of the nodes of these members. All members of a cluster have the same.
    pub fn processor_of<'m>(&self, members: impl IntoIterator<Item = &'m MemberRecord>) -> Option<&crate::Processor> {
        members.into_iter().find_map(|member| Some(&self.nodes.get(&member.node)?.processor))
    }
}

impl NodeService {
    pub fn is_open(&self) -> bool {
        *self == Self::Open
    }
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Cordoned => "cordoned",
            Self::Draining => "draining",
            Self::LockedOut => "locked out",
        }
    }
}

/// A token whose secret lets one host join as a node, until the token expires.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JoinToken {
    pub id: TokenId,
    /// The SHA-256 of the join token's secret, in hexadecimal.
    pub secret_sha256: String,
    pub expires_at: WallTime,
    /// The node that has joined with this token, if any.
    pub used_by: Option<NodeId>,
}

impl NodeRecord {
    pub fn place(&self) -> Place {
        Place { region: self.region.clone(), zone: self.zone.clone() }
    }
}

impl Record {
    /// The CAs that prove the API to its clients. `None` before the deployment is founded.
    pub fn authorities(&self) -> Option<Authorities<'_>> {
        let deployment = self.deployment.as_ref()?;
        let current = Authority { cert_pem: &deployment.ca_cert_pem, key_pem: &deployment.ca_key_pem };
        Some(Authorities { current, rotation: self.trust.rotation.as_ref() })
    }
    /// The deployment's lease, before a long patience lengthens it.
    pub fn base_lease(&self) -> crate::lease::LeaseTimes {
        self.deployment.as_ref().map_or_else(Default::default, |held| crate::lease::LeaseTimes::of_ms(held.lease_ms))
    }
    /// The sum of the reservations of the members on `node`.
    pub fn reserved_on(&self, node: NodeId) -> crate::resources::Reservation {
        self.node_loads().get(&node).map(|load| load.reserved).unwrap_or_default()
    }
    /// A node without members has no entry.
    pub fn node_loads(&self) -> SharedMap<NodeId, NodeLoad> {
        self.index.loads(&self.clusters)
    }
    pub fn place_of(&self, node: NodeId) -> Option<Place> {
        self.nodes.get(&node).map(NodeRecord::place)
    }
    /// The largest failure domain (host, zone or region) whose loss any cluster must survive.
    pub fn survives(&self) -> Survive {
        let is_wanted = |survive: &Survive| !self.index.find(&self.clusters, &Key::Survives(*survive)).is_empty();
        [Survive::Region, Survive::Zone].into_iter().find(is_wanted).unwrap_or_default()
    }
    /// The standbys that would be lost together with the cluster's current leader. See [`ClusterRecord::neighbours`].
    pub fn neighbours(&self, cluster: &ClusterRecord) -> BTreeSet<MemberId> {
        let of = |leader| cluster.neighbours(leader, |node| self.place_of(node));
        cluster.leadership.leader().map(of).unwrap_or_default()
    }
    pub fn cluster_named(&self, name: &str) -> Option<&ClusterRecord> {
        self.clusters_with(Key::Name(name.to_string())).next()
    }
    /// The clusters that have `[autoscale]`, or volumes that grow automatically.
    pub fn scaling_clusters(&self) -> std::vec::IntoIter<&ClusterRecord> {
        self.clusters_with(Key::Scales)
    }
    pub fn count_scaling_clusters(&self) -> usize {
        self.index.find(&self.clusters, &Key::Scales).len()
    }
    /// The cluster of a current or departed member.
    pub fn cluster_of_member(&self, member: MemberId) -> Option<&ClusterRecord> {
        self.clusters_with(Key::Member(member)).next()
    }
    /// The clusters that take part in a rollback or a table recovery, follow a source, or feed a standby cluster.
    pub fn paired_clusters(&self) -> std::vec::IntoIter<&ClusterRecord> {
        self.clusters_with(Key::Paired)
    }
    /// The active clusters that lack stable roles, are in a switchover, or are held by an upgrade.
    pub fn unsettled_clusters(&self) -> std::vec::IntoIter<&ClusterRecord> {
        self.clusters_with(Key::Unsettled)
    }
    /// The address of all members of a cluster, without a login.
    pub fn address_of_members(&self, cluster: &ClusterRecord) -> ServerAddress {
        let nodes = cluster.members.values().filter_map(|member| self.nodes.get(&member.node));
        ServerAddress {
            hosts: nodes.map(|node| HostPort { host: node.host.clone(), port: cluster.ports.postgres }).collect(),
            database: "postgres".to_string(),
            sslmode: SslMode::VerifyFull,
            root_cert_pem: Some(cluster.secrets.authorities().bundle()),
            ..ServerAddress::default()
        }
    }
    pub fn clusters_lacking_extras(&self) -> std::vec::IntoIter<&ClusterRecord> {
        self.clusters_with(Key::LacksExtras)
    }
    fn clusters_with(&self, key: Key) -> std::vec::IntoIter<&ClusterRecord> {
        let ids = self.index.find(&self.clusters, &key);
        ids.keys().filter_map(|id| self.clusters.get(id)).collect::<Vec<_>>().into_iter()
    }
    fn cluster_ids_with(&self, key: Key) -> Vec<ClusterId> {
        self.index.find(&self.clusters, &key).keys().copied().collect()
    }
    pub fn clusters_with_chore(&self, chore: Chore) -> std::vec::IntoIter<&ClusterRecord> {
        self.clusters_with(Key::Chore(chore))
    }
    pub fn has_chore(&self, chore: Chore) -> bool {
        !self.index.find(&self.clusters, &Key::Chore(chore)).is_empty()
    }
    pub fn node_named(&self, name: &str) -> Option<&NodeRecord> {
        self.nodes.values().find(|node| node.name == name)
    }
    /// The clusters that have a member on `node`.
    pub fn clusters_on(&self, node: NodeId) -> impl Iterator<Item = (&ClusterRecord, &MemberRecord)> {
        self.clusters_with(Key::Node(node)).filter_map(move |cluster| {
            cluster.members.values().find(|member| member.node == node).map(|member| (cluster, member))
        })
    }
    /// All members with a volume on `node`, including removed members whose volume still exists.
    pub fn held_on(&self, node: NodeId) -> impl Iterator<Item = (&ClusterRecord, &MemberRecord)> {
        self.clusters_with(Key::Node(node)).flat_map(move |cluster| {
            let departed = cluster.departed.values().map(|departed| &departed.member);
            let all = cluster.members.values().chain(departed);
            all.filter(move |member| member.node == node).map(move |member| (cluster, member))
        })
    }
}

#[cfg(test)]
mod tests;
