//! The interface between the API and the node that it runs on. The daemon implements it, and the tests have a fake.

use crate::access::AccessService;
use crate::audit::AuditService;
use crate::backups::BackupService;
use crate::certificates::CertificateService;
use crate::minor_upgrade::MinorUpgradeBody;
pub use crate::runtime_consent::RuntimeConsent;
use async_trait::async_trait;
use bytes::Bytes;
use pgstead_types::objects::{ObjectsAnswer, ObjectsAsked};
use pgstead_types::record::{ActionCheck, ClusterChange, Command, MemberAction, Record};
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::storage::SnapshotSeen;
use pgstead_types::{
    AccessTokenId, ClusterId, DeploymentId, MemberId, NodeId, OperationId, RecoveryId, Secret, SnapshotId, VolumeId,
    WallTime,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use crate::backend_answers::checks::{FailoverChecked, PlacementExplained, PresentJudged, SwitchoverChecked};
pub use crate::backend_answers::join_token::NewJoinToken;
pub use crate::backend_answers::observations::{MemberSeen, NodeSeen, Observations, RaftSeen};
pub use crate::backend_answers::rejected::Rejected;
pub use crate::backend_answers::shared_report::SharedReport;

/// Makes a change of a cluster. It gets an unused id, for the operation that the change may begin.
pub type NewChange = Box<dyn FnOnce(OperationId) -> ClusterChange + Send>;

/// One node of a deployment, as the API sees it.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// This node.
    fn node(&self) -> NodeId;
    /// The record as far as this node has applied it.
    fn record(&self) -> Arc<Record>;
    /// Carries the record's revision. A waiter subscribes, reads `record()`, and waits for the next change.
    fn watch_revision(&self) -> tokio::sync::watch::Receiver<u64>;
    /// The node that leads the Raft group, as far as this one knows.
    fn controller(&self) -> Option<NodeId>;
    /// The Raft group's voters, and whether they have a quorum.
    fn raft(&self) -> RaftSeen;
    /// The servers outside the deployment that stream WAL.
    fn followers(&self) -> &dyn crate::followers::FollowerService;
    /// Demotions, and the standby clusters of other deployments.
    fn handovers(&self) -> &dyn crate::followers::HandoverService;
    /// Access tokens and their revocation.
    fn access(&self) -> &dyn AccessService;
    /// Links, logical imports and verifications.
    fn links(&self) -> &dyn crate::links::LinkService;
    /// The decisions of the autoscaler, and the figures that users post for it.
    fn autoscale(&self) -> &dyn crate::autoscale::AutoscaleService;
    /// The images that members run from.
    fn images(&self) -> &dyn crate::images::ImageService;
    /// Webhooks, and their test messages.
    fn webhooks(&self) -> &dyn crate::webhooks::WebhookService;
    /// The nodes' reports and the controller's findings. Only the controller has them.
    async fn observed(&self) -> Option<Observations>;
    /// Imports, and the promotion of standby clusters.
    fn imports(&self) -> &dyn crate::imports::ImportService;
    /// For how long requests for the status share a survey that `took` this long. Surveys then take about 5 % of a core, however
    /// many clients poll. The time stays under the second after which a page asks again.
    fn survey_reuse(&self, took: Duration) -> Duration {
        (took * 20).min(Duration::from_millis(750))
    }

    /// Begins the newest format of the record that the hosts allow, unless that is done.
    async fn begin_newest_format(&self);
    /// Refuses a feature until every host knows the record's format version `form`. `what` is the subject of the refusal.
    async fn require_format(&self, form: u32, what: &str) -> Result<(), Rejected>;
    /// Records a command that needs no work besides. Its transition checks it.
    async fn record_command(&self, command: Command) -> Result<(), Rejected>;
    /// Like `record_command`, for a change of one cluster. With `revision`, the cluster must still be at that revision.
    async fn change_cluster(
        &self,
        cluster: ClusterId,
        revision: Option<u64>,
        change: NewChange,
    ) -> Result<Accepted, Rejected>;
    async fn create_cluster(&self, spec: ClusterSpec) -> Result<Accepted, Rejected>;
    /// Makes a cluster that begins with the data of another one.
    async fn fork_cluster(&self, source: ClusterId, asked: ForkAsked) -> Result<Accepted, Rejected>;
    /// The result of an earlier request for a fork with this id. It waits if that request is still running.
    async fn fork_begun(&self, id: ClusterId, name: &str) -> Option<Result<Accepted, Rejected>>;
    /// Rolls a cluster back to an earlier state, and keeps its current state aside.
    async fn roll_back(&self, cluster: ClusterId, asked: RollBackAsked) -> Result<Accepted, Rejected>;
    /// Takes a rollback back that has not been done yet.
    async fn cancel_rollback(&self, cluster: ClusterId) -> Result<Accepted, Rejected>;
    /// Begins a major upgrade, its rehearsal or its undo. `image` has the new version, for a cluster that runs from an image.
    async fn upgrade(
        &self,
        cluster: ClusterId,
        asked: pgstead_types::upgrades::UpgradeAsked,
        image: Option<String>,
    ) -> Result<Accepted, Rejected>;
    async fn cancel_upgrade(&self, operation: OperationId) -> Result<(), Rejected>;
    /// Deletes a cluster. With `keep`, it is stopped and can be undeleted for that time.
    /// With `revision`, the request applies only if the cluster is still at that revision.
    async fn delete_cluster(
        &self,
        cluster: ClusterId,
        keep: Option<Duration>,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected>;
    /// Returns when the cluster is asleep. Fails with the reason if it stays awake.
    async fn sleep_cluster(&self, cluster: ClusterId) -> Result<(), Rejected>;
    /// Returns when the cluster takes clients.
    async fn wake_cluster(&self, cluster: ClusterId) -> Result<(), Rejected>;
    async fn upgrade_minor(&self, cluster: ClusterId, asked: MinorUpgradeBody) -> Result<Accepted, Rejected>;
    async fn update_cluster(
        &self,
        cluster: ClusterId,
        spec: ClusterSpec,
        restart: Option<RestartWhen>,
        revision: Option<u64>,
        consent: RuntimeConsent,
    ) -> Result<Accepted, Rejected>;
    /// The dry run of `update_cluster`, with all its refusals. Returns the changed settings that take effect only when members restart.
    async fn check_update(
        &self,
        cluster: ClusterId,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected>;
    /// Like `check_update`, also for a new cluster. It leaves out `Record::check_project`, and the record's refusals of a busy cluster.
    async fn check_plan(
        &self,
        cluster: Option<ClusterId>,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected>;
    /// Has the leader make, drop or list roles, databases and extensions.
    async fn objects(&self, cluster: ClusterId, asked: ObjectsAsked) -> Result<ObjectsAnswer, Rejected>;
    /// Records another password of a role. Whether one can log in with it by now; else the leader sees to it.
    async fn change_password(&self, cluster: ClusterId, role: String, asked: PasswordAsked) -> Result<bool, Rejected>;
    /// Makes a switchover or a restart that has just begun go on without waiting for open transactions.
    async fn skip_patience(&self, accepted: &Accepted) -> Result<(), Rejected>;
    /// What the reports say about an action on one member. Only the controller knows.
    async fn check_by_hand(
        &self,
        cluster: ClusterId,
        member: MemberId,
        action: MemberAction,
    ) -> Result<ActionCheck, Rejected>;
    /// What clients and the quorum would notice while this host is down.
    fn check_maintenance(&self, node: NodeId) -> Result<Vec<String>, Rejected>;
    /// Why a restart that began now would make commits wait. Only the controller knows.
    fn obstacle_to_restart(&self, cluster: ClusterId) -> Option<String>;
    async fn switchover(
        &self,
        cluster: ClusterId,
        asked: SwitchoverAsked,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected>;
    /// Lists everything that blocks a switchover now. Changes nothing.
    async fn check_switchover(&self, cluster: ClusterId, to: Option<MemberId>) -> Result<SwitchoverChecked, Rejected>;
    /// What a forced failover to `to` would lose, as far as is known, and whether it may be done. Changes nothing.
    async fn check_failover(&self, cluster: ClusterId, to: MemberId) -> Result<FailoverChecked, Rejected>;
    /// Elects a leader without the promises of unreachable members. `by` names the person who accepts the loss.
    async fn force_failover(
        &self,
        cluster: ClusterId,
        to: MemberId,
        by: String,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected>;
    async fn create_join_token(&self, ttl: Duration, by: AccessTokenId) -> Result<NewJoinToken, Rejected>;
    async fn join(&self, request: JoinRequest) -> Result<JoinAnswer, Rejected>;
    async fn remove_node(&self, node: NodeId) -> Result<(), Rejected>;
    /// Replaces a member by a new one on that node, or on the best one.
    async fn move_member(&self, cluster: ClusterId, member: MemberId, to: Option<NodeId>)
    -> Result<Accepted, Rejected>;
    /// Cancels a move whose old member has not left yet. With `member`, only that member's move is cancelled.
    async fn cancel_move(&self, cluster: ClusterId, member: Option<MemberId>) -> Result<Accepted, Rejected>;
    /// A node's last reported capacity and measurements, however old. Only the controller has them.
    fn usage_of_node(&self, node: NodeId) -> Option<Arc<pgstead_types::resources::NodeUsage>>;
    /// Runs the real placement logic to show where members would go now. Changes nothing.
    async fn explain_placement(&self, asked: PlacementAsked) -> Result<PlacementExplained, Rejected>;
    /// The switchovers and moves that would take load off the busy nodes now. Changes nothing.
    async fn plan_rebalance(&self) -> Result<pgstead_types::rebalance::RebalancePlan, Rejected>;
    /// Removes a volume of that node that no member has.
    async fn remove_volume(&self, node: NodeId, volume: VolumeId) -> Result<(), Rejected>;
    /// Takes a snapshot of a cluster's volume, and keeps it for `keep`. A repeated request with the same id returns the same snapshot.
    async fn take_snapshot(
        &self,
        cluster: ClusterId,
        of: SnapshotOf,
        id: Option<SnapshotId>,
        keep: Option<Duration>,
    ) -> Result<SnapshotSeen, Rejected>;
    async fn remove_snapshot(&self, node: NodeId, snapshot: SnapshotId) -> Result<(), Rejected>;

    /// The audit, and this node's journal of events.
    fn audit(&self) -> &dyn AuditService;
    /// The sessions at all gateways.
    fn sessions(&self) -> &dyn crate::sessions::SessionService;
    /// The queries and statements of members.
    fn queries(&self) -> &dyn crate::queries::QueryService;
    /// The series and logs that the nodes keep.
    fn history(&self) -> &dyn crate::history::HistoryService;
    /// Lines, names, addresses, edges and the mesh.
    fn network(&self) -> &dyn crate::network::NetworkService;
    /// The removal of a compromised node.
    fn lock_outs(&self) -> Result<&dyn crate::lock_outs::LockOutService, Rejected>;

    /// Repositories, backups and restores.
    fn backups(&self) -> Result<&dyn BackupService, Rejected>;
    /// The rotation of CAs, and users' own certificates.
    fn certificates(&self) -> Result<&dyn CertificateService, Rejected>;

    /// Sends a request as it is to another node's API and brings back its answer. The bearer token travels along and is
    /// checked again there. `Rejected::Unreachable` when nothing was sent, `Rejected::Unknown` when it may have been.
    async fn forward(&self, to: NodeId, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Rejected>;

    /// Prometheus' text format.
    async fn metrics(&self) -> String;
    /// `Err` says in one sentence why this node should not get requests now.
    fn ready(&self) -> Result<(), String>;
}

/// A fork as asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForkAsked {
    /// Asked for again with the same one, it is the same fork.
    pub id: Option<ClusterId>,
    pub name: String,
    pub members: u8,
    pub of: ForkOf,
    pub keeps_passwords: bool,
    /// The fork gets its own Postgres system identifier.
    pub renumbered: bool,
    /// The fork of a delayed replica fetches the WAL up to this time.
    pub at: Option<pgstead_types::backups::Moment>,
}

/// The target of a rollback. `keep_as` names the cluster that keeps the current state; without it, a free name is chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollBackAsked {
    To {
        node: NodeId,
        snapshot: SnapshotSeen,
        keep_as: Option<String>,
    },
    /// Returns to the cluster that was kept aside last.
    Undo {
        keep_as: Option<String>,
    },
}

/// The source of a fork's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForkOf {
    /// This member as it is now.
    Member(MemberId),
    /// A snapshot that is there, on that node.
    Snapshot(NodeId, SnapshotSeen),
}

/// The volume to take a snapshot of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotOf {
    Member(MemberId),
    /// A volume that no member has, on that node.
    Orphan {
        node: NodeId,
        volume: VolumeId,
        member: MemberId,
    },
}

/// Which password a role is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PasswordAsked {
    /// A new one.
    Rotate,
    /// Records the role's current password, which a user has set by SQL.
    TakeOver(Secret),
    /// Sets a new password that the user has chosen.
    Set(Secret),
}

/// A switchover as asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SwitchoverAsked {
    /// The new leader. The default is the standby with the least lag when the switchover begins.
    pub to: Option<MemberId>,
    /// The earliest and latest time at which the switchover may begin. If absent, it begins at once.
    pub when: Option<(WallTime, WallTime)>,
    /// Ignores obstacles that are only warnings.
    pub overrule: bool,
}

/// The cluster whose placement is to be explained.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementAsked {
    /// A cluster that is not there yet.
    New(Box<ClusterSpec>),
    /// An existing cluster: explains its current members and one more.
    More(ClusterId),
    /// The replacement of one member of an existing cluster.
    Replacement(ClusterId, MemberId),
}

/// Long work has begun; it is recorded and goes on without the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    pub operation: OperationId,
    pub cluster: ClusterId,
}

/// A host that wants to become a node. It made its key itself; only the request to sign it travels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    pub token: Secret,
    pub name: String,
    pub host: String,
    pub port: u16,
    pub region: String,
    pub zone: String,
    pub postgres_majors: Vec<u16>,
    /// An older controller refuses this field, and with it a host whose processor it could not record.
    #[serde(default, skip_serializing_if = "pgstead_types::Processor::is_default")]
    pub processor: pgstead_types::Processor,
    pub pools: Vec<String>,
    pub csr_pem: String,
    /// A self-signed CA certificate of the same key, which names the id that the host has chosen. Older builds send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_pem: Option<String>,
    /// The newest format version of the record that the host's build reads. Builds before format version 6 send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record_form: Option<u32>,
    /// Whether the host joins as an edge. The token must be of the same kind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub edge: bool,
    /// Whether the host joins as the witness. The token must be of the same kind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}

/// The identity, certificates and peers that a joining node receives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinAnswer {
    pub node: NodeId,
    pub deployment: DeploymentId,
    pub ca_pem: String,
    pub cert_pem: String,
    pub peers: Vec<Peer>,
    /// The recovery that the Raft group came from, if any: it takes no message of any other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryId>,
    /// The deployment's key list. It is empty while the deployment has no node keys.
    #[serde(default)]
    pub keys: pgstead_types::trust::key_list::ListedKeys,
    /// The certificates with which the new node proves itself to nodes that have not heard of it, in PEM.
    #[serde(default)]
    pub endorsements: Vec<String>,
    /// For an edge: the nodes that have not confirmed that their certificates name its host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_nodes: Vec<String>,
}

/// Another node's address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
}
