//! The answer of `GET /v1/status`: everything that a status page needs, in one piece of bounded size.

use crate::schema::ToSchema;
use crate::view::{
    FindingView, Health, NodeRef, NodeServiceView, PauseView, PoolView, ProtectionView, RegionLineView, Role, RpoState,
};
use pgstead_types::record::EpochReason;
use pgstead_types::survival::LossEffect;
use pgstead_types::{ClusterId, Epoch, MemberId, NodeId};
use serde::{Deserialize, Serialize};

/// The state of the deployment, as far as the token's scope reaches.
///
/// `GET /v1/status?limit=&offset=&name=&node=&project=`. The parameters select the rows of `clusters`, and change nothing else.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatusView {
    pub verdict: VerdictView,
    /// The node that made this answer: the controller, if the asked node reaches it.
    pub answered_by: NodeRef,
    /// `null` if that node knows of no controller.
    pub controller: Option<NodeRef>,
    /// Whether changes and failovers can be recorded. `null` while no controller answers and the voters are not checked yet.
    pub quorum: Option<bool>,
    /// Why there is no quorum, with the missing voters.
    pub no_quorum: Option<String>,
    /// Set while the whole deployment is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<PauseView>,
    /// When the nodes' reports were read. `null` without a controller: the answer then comes from the record alone.
    pub observed_at: Option<String>,
    /// The age of the oldest report of a reachable node.
    pub observed_age_ms: Option<u64>,
    pub counts: StatusCounts,
    /// Sorted by region, zone and name.
    pub nodes: Vec<StatusNodeView>,
    /// Each region, followed by its zones.
    pub areas: Vec<AreaView>,
    /// Worst first. Clusters that are alike are sorted by name.
    pub clusters: Vec<StatusClusterView>,
    /// How many clusters match the filters, before `offset` and `limit`.
    pub clusters_matching: u32,
    /// The network paths between different regions, without their relays. Empty if no pings run, or if the token's scope is not the deployment.
    pub lines: Vec<RegionLineView>,
    /// The first 10 errors and warnings. `GET /v1/findings` has all.
    pub findings: Vec<FindingView>,
}

/// Whether to act, in one or two sentences.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerdictView {
    pub level: Level,
    /// Whether the clusters take writes, such as `All 5 clusters take writes.`
    pub writes: String,
    /// The worst other problem, such as `One host is unreachable.`
    pub trouble: Option<String>,
}

/// How much attention something needs, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// The cluster is not meant to serve now: it is being created, deleted, or kept aside. A verdict never has this level.
    Inactive,
    Ok,
    Warning,
    /// Nothing is observed.
    Unknown,
    Error,
}

/// A count that needs the controller's observations is `null` without them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatusCounts {
    /// The clusters that are meant to serve clients.
    pub clusters: u32,
    pub clusters_taking_writes: Option<u32>,
    /// The other clusters: being created, deleted, or kept aside.
    pub clusters_inactive: u32,
    pub nodes: u32,
    pub nodes_reachable: Option<u32>,
    pub voters: u32,
    pub voters_reachable: Option<u32>,
    /// The members of the clusters that are meant to serve clients.
    pub members: u32,
    /// The members that lead or stream.
    pub members_healthy: Option<u32>,
    /// Findings of the severity `error`.
    pub errors: u32,
    /// Findings of the severity `warning`.
    pub warnings: u32,
}

/// A host, and what its loss would mean.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatusNodeView {
    #[schema(value_type = String, format = "uuid")]
    pub id: NodeId,
    pub name: String,
    pub host: String,
    /// The daemon's HTTPS port.
    pub port: u16,
    pub region: String,
    pub zone: String,
    pub service: NodeServiceView,
    pub votes: bool,
    /// The host is the witness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    pub controller: bool,
    /// `null` if unknown.
    pub reachable: Option<bool>,
    /// Since when the node is unreachable; `null` unless it is silent.
    #[schema(format = "date-time")]
    pub unreachable_since: Option<String>,
    /// When pgstead begins to replace the first of its members. `null` unless the node is silent and open, and placement has a host for one.
    pub members_replaced_at: Option<String>,
    /// Names the members of an unreachable node that cannot be replaced, and says what to do. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stranded: Option<String>,
    /// The node is unreachable, and a drain could move none of its members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_members_stranded: bool,
    /// The last report, also of an unreachable node. Empty if there is none.
    pub pools: Vec<PoolView>,
    /// The highest usage among its pools.
    pub used_percent: Option<u8>,
    pub members: u32,
    /// How many of its members are leaders.
    pub leaders: u32,
    /// `null` if the node is unreachable already.
    pub if_lost: Option<ForecastView>,
}

/// A region or a zone, and what its loss would mean.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AreaView {
    pub region: String,
    /// `null` for the whole region.
    pub zone: Option<String>,
    /// The names of its nodes.
    pub nodes: Vec<String>,
    /// `null` if all its nodes are unreachable already.
    pub if_lost: Option<ForecastView>,
}

/// What would happen if some hosts failed now. Members and hosts that are down already stay down in the forecast.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForecastView {
    /// The worst impact on a cluster.
    pub impact: Impact,
    /// That impact in one sentence, with the first clusters' names.
    pub text: String,
    /// Whether too few voters would be left for failovers and changes; `null` if unknown.
    pub loses_quorum: Option<bool>,
    /// How many clusters would feel any impact.
    pub clusters_affected: u32,
    /// The worst 5 of them.
    pub clusters: Vec<AffectedClusterView>,
}

/// The impact of a loss on a cluster, from harmless to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Impact {
    /// Writes go on.
    Nothing,
    /// Another member takes over, and no commit is lost.
    Failover,
    /// Writes go on after a pause, with fewer copies than the spec asks for.
    FewerCopies,
    /// The cluster has no observed leader now, so there is no forecast.
    Unknown,
    /// Writes stop until a host returns, a member is replaced, or an operator acts.
    WritesWait,
    /// Acknowledged commits may be on no remaining member.
    DataLoss,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AffectedClusterView {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    pub name: String,
    pub impact: Impact,
    /// The exact effect, as in a cluster's `losses`; `null` if the impact is unknown.
    #[schema(value_type = Option<String>)]
    pub effect: Option<LossEffect>,
    /// For `data_loss`: the WAL that the best remaining standby lacks now; `null` if no standby would be left.
    pub at_risk_bytes: Option<u64>,
}

/// A cluster as one row of a status page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatusClusterView {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    pub name: String,
    pub project: String,
    pub postgres_major: u16,
    /// The health and the findings together. A healthy cluster whose backups fail has the level `error`.
    pub level: Level,
    pub health: Health,
    /// The most notable fact in a few words, such as `No standby to spare`.
    pub reason: String,
    /// The reason for the health, in one sentence.
    pub why: String,
    /// `null` if unknown.
    pub takes_writes: Option<bool>,
    /// It is a standby cluster or a demoted one, and is not meant to take writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
    /// Its members are stopped until the next login.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub asleep: bool,
    pub rpo: RpoState,
    /// Sorted by name.
    pub members: Vec<StatusMemberView>,
    /// The newest completed change of leader among the record's events. The creation is none.
    pub last_change: Option<LeaderChangeView>,
    /// One entry for each of its repositories.
    #[serde(default)]
    pub backups: Vec<ProtectionView>,
    /// Its findings of the severity `error`.
    pub errors: u32,
    /// Its findings of the severity `warning`.
    pub warnings: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatusMemberView {
    #[schema(value_type = String, format = "uuid")]
    pub id: MemberId,
    pub name: String,
    pub node: NodeRef,
    pub role: Role,
    /// Whether it counts towards synchronous commit.
    pub in_sync_set: bool,
    pub condition: Condition,
    /// How far its flushed WAL is behind the leader's; `null` for the leader, or if unknown.
    pub lag_bytes: Option<u64>,
    /// The name of the member that it should replicate from.
    pub upstream: Option<String>,
    /// How the rule for its host makes it differ, in words, such as `never leads`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differs: Vec<String>,
    /// The impact on this cluster if the member's host failed now.
    pub if_lost: Impact,
}

/// A member's state in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The member leads, or streams with a small lag.
    Healthy,
    /// The standby streams, and its WAL or its replay is more than 16 MiB behind.
    Behind,
    /// The node reports, but the member neither leads nor streams. It is stopped, starts, or is being copied.
    Down,
    /// The member's node is unreachable.
    Lost,
    Unknown,
}

/// A completed change of leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeaderChangeView {
    #[schema(value_type = u64)]
    pub epoch: Epoch,
    /// When the new leader was confirmed.
    pub at: String,
    /// The new leader's name.
    pub leader: String,
    /// Why the election began, in snake case; `null` if its event does not say.
    #[schema(value_type = Option<String>)]
    pub reason: Option<EpochReason>,
    /// Whether a fault or a forced failover caused the change. It is false for a switchover, a restart, or an unknown reason.
    pub failover: bool,
    /// The old leader leads again, as the only member of a cluster does after a fault.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub same_leader: bool,
    /// The time from the old leader's last report in which it took writes to the confirmation.
    pub took_ms: u64,
    /// Whether the start of the outage is unknown. `took_ms` then counts from its first known moment.
    pub may_have_taken_longer: bool,
    /// Whether acknowledged commits may have been lost.
    pub may_have_lost: bool,
}

/// `GET /v1/findings?severity=&code=&cluster=&node=&limit=&offset=`: the findings of the whole deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FindingsView {
    /// Most severe first. Within a severity, findings about the deployment and its nodes come before those about clusters.
    pub items: Vec<FindingView>,
    /// How many findings match the filters, before `offset` and `limit`.
    pub matching: u32,
    /// Whether the controller's observations are included. If not, an empty list proves nothing.
    pub observed: bool,
}
