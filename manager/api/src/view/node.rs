//! A node as the API shows it.

use super::world::{cluster_ref, member_ref};
use super::{ClusterRef, FindingView, MemberRef, World, finding};
use crate::schema::ToSchema;
use pgstead_types::record::{NodeRecord, NodeService};
use pgstead_types::storage::{PoolSeen, PoolState, StorageSeen};
use pgstead_types::{FindingCode, NodeId};
use serde::{Deserialize, Serialize};

/// A host of the deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeView {
    #[schema(value_type = String, format = "uuid")]
    pub id: NodeId,
    pub name: String,
    pub host: String,
    /// The address that connection strings name in place of `host`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<String>,
    /// The daemon's HTTPS port.
    pub port: u16,
    pub region: String,
    pub zone: String,
    /// The labels from the node's configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<String>,
    pub postgres_majors: Vec<u16>,
    pub pools: Vec<String>,
    pub joined_at: String,
    #[serde(default)]
    pub service: NodeServiceView,
    /// The node was removed as compromised. It is listed until its members are replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked_out: bool,
    /// Present while the host holds the deployment's lock for maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceView>,
    /// Present if the host has paused in the last five weeks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pauses: Option<super::patience::PausesView>,
    /// Whether this node leads the Raft group, as far as the answering node knows.
    pub controller: bool,
    /// Whether it has a vote in the Raft group. A majority of the voters must answer for anything to be recorded.
    #[serde(default)]
    pub votes: bool,
    /// The host is the witness. It only votes, and has neither members nor an API.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    pub members: Vec<NodeMember>,
    /// `null` if the controller is unreachable.
    pub observed: Option<NodeObserved>,
    pub findings: Vec<FindingView>,
}

/// The maintenance of a host. The node's findings `maintenance_waits` say what it waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MaintenanceView {
    pub since: String,
    /// The work is done, and the maintenance ends when the host's members are healthy.
    pub returning: bool,
    /// The leaders have handed over, and the other hosts can do without this one.
    pub may_go: bool,
}

/// Whether a node accepts new members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeServiceView {
    #[default]
    Open,
    /// The node gets no new members.
    Cordoned,
    /// The node gets no new members, and its members are moved to other nodes.
    Draining,
}

impl From<NodeService> for NodeServiceView {
    fn from(service: NodeService) -> Self {
        match service {
            NodeService::Open => Self::Open,
            NodeService::Cordoned => Self::Cordoned,
            // The field `locked_out` tells the two apart. A new value here would break older clients.
            NodeService::Draining | NodeService::LockedOut => Self::Draining,
        }
    }
}
impl From<NodeServiceView> for NodeService {
    fn from(service: NodeServiceView) -> Self {
        match service {
            NodeServiceView::Open => Self::Open,
            NodeServiceView::Cordoned => Self::Cordoned,
            NodeServiceView::Draining => Self::Draining,
        }
    }
}

/// A member that is placed on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeMember {
    pub cluster: ClusterRef,
    pub member: MemberRef,
}

/// A node as the controller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeObserved {
    /// The node sends reports and responds to the controller.
    pub reachable: bool,
    /// Time since its last report; `null` if it has not reported since this controller started.
    pub silent_ms: Option<u64>,
    /// Why the controller cannot reach it, though it reports.
    #[serde(default)]
    pub unreached: Option<String>,
    /// The version of its daemon; `null` if the daemon is too old to report it.
    #[serde(default)]
    pub version: Option<String>,
    /// The first configured pool is listed first, and its class is the default for clusters. Empty until the node has
    /// reported.
    pub pools: Vec<PoolView>,
}

/// The usage of a node's pool, measured a few seconds ago.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolView {
    pub name: String,
    /// `dir` or `lvm`.
    pub driver: String,
    /// What clusters ask for as `storage_class`.
    pub class: String,
    /// Sizes are in bytes.
    pub total: u64,
    pub used: u64,
    /// Space available for volumes. Excludes any space that the file system reserves for root.
    pub free: u64,
    /// Percentage of the pool's metadata space in use, if the pool has separate metadata space.
    pub metadata_used_percent: Option<u8>,
    /// Reserved space, which `pgstead pool ballast release` on the host frees.
    pub ballast: u64,
    pub state: PoolStateView,
    /// What was found and what was expected, if the state is not `fine`.
    pub why: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolStateView {
    Fine,
    /// The pool accepts no new volumes.
    NearlyFull,
    /// The pool will soon be out of space. Leaders on it accept no writes.
    Full,
    /// The next writes to the pool may fail. Leaders on it accept no clients.
    Brimming,
    /// The pool's storage has a fault.
    Unwell,
}

impl PoolView {
    pub(super) fn new(seen: &PoolSeen) -> Self {
        let (state, why) = match &seen.state {
            PoolState::Fine => (PoolStateView::Fine, None),
            PoolState::NearlyFull { why } => (PoolStateView::NearlyFull, Some(why)),
            PoolState::Full { why } => (PoolStateView::Full, Some(why)),
            PoolState::Brimming { why } => (PoolStateView::Brimming, Some(why)),
            PoolState::Unwell { why } => (PoolStateView::Unwell, Some(why)),
        };
        Self {
            name: seen.name.clone(),
            driver: seen.driver.clone(),
            class: seen.class.clone(),
            total: seen.total.0,
            used: seen.used.0,
            free: seen.free.0,
            metadata_used_percent: seen.metadata_used.and_then(|used| u8::try_from(used.div_ceil(100)).ok()),
            ballast: seen.ballast.0,
            state,
            why: why.cloned(),
        }
    }
}

impl NodeView {
    /// The findings of the stopped members that a drain leaves behind, because their clusters can do without them.
    pub fn kept_copies(&self) -> impl Iterator<Item = &FindingView> {
        self.findings.iter().filter(|finding| finding.code == FindingCode::KeptCopyStays)
    }

    /// Whether no cluster needs this host any more.
    pub fn is_drained(&self) -> bool {
        self.members.iter().all(|held| self.kept_copies().any(|kept| kept.member.as_ref() == Some(&held.member.name)))
    }

    pub fn new(world: &World<'_>, node: &NodeRecord) -> Self {
        let members = world.record.clusters_on(node.id);
        let findings = finding::of_node(world, node.id);
        // Only the controller makes these findings, so the absence of the second means nothing without the first.
        let has = |code: FindingCode| findings.iter().any(|finding| finding.code == code);
        let maintenance = world.record.maintenance.lock_of(node.id).map(|lock| MaintenanceView {
            since: lock.since.to_string(),
            returning: lock.returning,
            may_go: !lock.returning && has(FindingCode::NodeInMaintenance) && !has(FindingCode::MaintenanceWaits),
        });
        Self {
            id: node.id,
            name: node.name.clone(),
            host: node.host.clone(),
            client_address: node.client_address.map(|address| address.to_string()),
            port: node.port,
            region: node.region.clone(),
            zone: node.zone.clone(),
            labels: node.labels.iter().cloned().collect(),
            postgres_majors: node.postgres_majors.clone(),
            pools: node.pools.clone(),
            joined_at: node.joined_at.to_string(),
            service: node.service.into(),
            locked_out: node.service == NodeService::LockedOut,
            maintenance,
            pauses: super::patience::PausesView::of(world.record, node.id, pgstead_types::WallTime::now()),
            controller: world.controller == Some(node.id),
            votes: world.raft.voters.contains(&node.id),
            witness: world.record.is_witness(node.id),
            members: members
                .map(|(cluster, member)| NodeMember { cluster: cluster_ref(cluster), member: member_ref(member) })
                .collect(),
            observed: world.observed.map(|observed| match observed.nodes.get(&node.id) {
                Some(seen) => NodeObserved {
                    reachable: seen.reachable,
                    silent_ms: seen.silent_ms,
                    unreached: seen.unreached.clone(),
                    version: seen.version.clone(),
                    pools: observed
                        .storage
                        .get(&node.id)
                        .into_iter()
                        .flat_map(StorageSeen::pools)
                        .map(PoolView::new)
                        .collect(),
                },
                None => NodeObserved {
                    reachable: false,
                    silent_ms: None,
                    unreached: None,
                    version: None,
                    pools: Vec::new(),
                },
            }),
            findings,
        }
    }
}
