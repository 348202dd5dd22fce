//! The entries of the Raft log. Each is stored as `{version, kind, body}` with named fields.
//! A voter that meets an unknown kind stops, because skipping the entry would make its record differ from the others.

use super::state::cluster::{ClusterPorts, Forked};
use super::state::event_data::Evidence;
use super::state::follower_change::{FollowerChange, HandoverStep};
use super::state::following::{FollowingEnd, Source, StandbyStep};
use super::state::leadership::{EpochReason, ForcedLoss, LogFetch, PossibleLoss, SyncSet};
use super::state::member::is_false;
use super::state::notices::Notice;
use super::state::pending_requests::{Deleted, ScheduledSwitchover, TakesPlace};
use super::state::repository::{RepositoryRecord, Restored};
use super::state::secrets::ClusterSecrets;
use super::state::sources::{Import, Promotion};
use super::{Deployment, JoinToken, MemberRecord, NodeRecord, NodeService};
use crate::access::audit::{AuditChange, Requester, RetryKey};
use crate::access::tokens::AccessChange;
use crate::backups::{BackupNote, RestoreEnd};
use crate::ids::{ClusterId, Incarnation, MemberId, NodeId, OperationId, RecoveryId, SnapshotId, TokenId};
use crate::network::settings::NetworkChange;
use crate::position::{Epoch, Lsn, Position, Timeline};
use crate::projects::ProjectChange;
use crate::secret::Secret;
use crate::server_address::ServerAddress;
use crate::settings::RestartWhen;
use crate::spec::ClusterSpec;
use crate::time::WallTime;
use crate::trust::change::TrustChange;
use crate::webhooks::recorded::WebhookChange;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// One change of the record. `at` is the wall-clock time of the node that proposed the change, for people only.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind", content = "body")]
pub enum Command {
    /// The first entry of a deployment.
    Found {
        at: WallTime,
        deployment: Deployment,
        node: NodeRecord,
    },
    /// Updates the address and other properties of a node that has already joined.
    UpdateNode {
        at: WallTime,
        node: NodeRecord,
    },
    /// Adds a node, and uses up its join token.
    AdmitNode {
        at: WallTime,
        token: TokenId,
        node: NodeRecord,
    },
    /// Adds a node with its key, and uses up its join token. It replaces `AdmitNode` from the format version [`super::ACCESS`] on.
    AdmitNodeWithKey {
        at: WallTime,
        token: TokenId,
        node: NodeRecord,
        root_pem: String,
    },
    /// An operator cordons, drains or reopens a node.
    SetNodeService {
        at: WallTime,
        node: NodeId,
        service: NodeService,
    },
    /// Removes a node that holds no members.
    RemoveNode {
        at: WallTime,
        node: NodeId,
    },
    AddJoinToken {
        at: WallTime,
        token: JoinToken,
    },
    CreateCluster {
        at: WallTime,
        cluster: Box<NewCluster>,
    },
    /// Creates a cluster from a snapshot of another cluster. This is a separate kind, so that an older voter cannot create an empty cluster
    /// instead.
    ForkCluster {
        at: WallTime,
        cluster: Box<NewCluster>,
        forked: Forked,
    },
    /// Begins a rollback: creates a fork that will replace its source cluster.
    RollBackCluster {
        at: WallTime,
        cluster: Box<NewCluster>,
        forked: Forked,
        takes_place: TakesPlace,
    },
    /// Creates a cluster from a backup. With `takes_place`, the new cluster will replace its source.
    RestoreCluster {
        at: WallTime,
        cluster: Box<NewCluster>,
        restored: Restored,
        takes_place: Option<TakesPlace>,
    },
    /// Deletes the cluster that was created for a restore drill that has ended, or for a restore that has failed permanently.
    EndRestore {
        at: WallTime,
        cluster: ClusterId,
        deletion: OperationId,
        end: RestoreEnd,
    },
    /// Adds an event about a restore or a deletion. If the event says that a restore falls back to an older backup, that backup becomes the
    /// restore's source.
    NoteBackups {
        at: WallTime,
        cluster: ClusterId,
        note: BackupNote,
    },
    AddRepository {
        at: WallTime,
        repository: RepositoryRecord,
    },
    /// Removes a repository from the record. The files in the repository are not deleted.
    RemoveRepository {
        at: WallTime,
        name: String,
    },
    /// Completes a rollback: the new cluster replaces the cluster that was set aside, whose leader has been seen to reject clients.
    /// The command applies only at exactly these revisions of the two clusters.
    TakePlace {
        at: WallTime,
        cluster: ClusterId,
        revision: u64,
        of_revision: u64,
    },
    /// One step of a major upgrade. This kind and the next one need the format version [`super::MOVING`].
    Upgrade {
        at: WallTime,
        operation: OperationId,
        change: crate::upgrades::UpgradeChange,
    },
    /// Creates the fork for an upgrade's rehearsal, or the standby cluster for the upgrade itself.
    ForkForUpgrade {
        at: WallTime,
        operation: OperationId,
        cluster: Box<NewCluster>,
        forked: Forked,
    },
    /// Changes one cluster. The command applies only if the cluster is still at `revision`.
    ChangeCluster {
        at: WallTime,
        cluster: ClusterId,
        revision: u64,
        change: ClusterChange,
    },
    /// Continues the record from one surviving node's copy, after most Raft voters were lost permanently.
    RecoverQuorum {
        at: WallTime,
        recovery: RecoveryId,
        /// The surviving node whose copy of the record is used.
        node: NodeId,
        /// The operator who declared the other nodes lost.
        by: String,
        lost: BTreeSet<NodeId>,
        /// If true, this recovery of the record makes event numbers jump past those that the lost Raft entries may have used.
        /// Recoveries by version 0.2.0 did not do that.
        #[serde(default, skip_serializing_if = "is_false")]
        skips_events: bool,
    },
    EndOperation {
        at: WallTime,
        operation: OperationId,
        failure: Option<String>,
    },
    /// Changes the access tokens. This kind and the following ones need the format version [`super::ACCESS`].
    Access {
        at: WallTime,
        change: AccessChange,
    },
    /// Adds to the audit.
    Audit {
        at: WallTime,
        change: AuditChange,
    },
    /// Changes keys, CAs or certificates.
    Trust {
        at: WallTime,
        change: TrustChange,
    },
    /// Begins the format version [`super::SESSIONS`]: from now on, all clusters record what gateways need to keep sessions.
    KeepSessions {
        at: WallTime,
    },
    /// Needs the format version [`super::MOVING`].
    Follower {
        at: WallTime,
        cluster: ClusterId,
        change: FollowerChange,
    },
    /// Changes the network settings. It needs the format version [`super::REGIONS`].
    Network {
        at: WallTime,
        change: NetworkChange,
    },
    /// Begins the format version [`super::CONSOLE`].
    BeginConsole {
        at: WallTime,
    },
    Source {
        at: WallTime,
        cluster: ClusterId,
        change: SourceChange,
    },
    /// Begins the format version [`super::MOVING`].
    BeginMoving {
        at: WallTime,
    },
    /// Begins the format version [`super::FLEET`].
    BeginFleet {
        at: WallTime,
    },
    /// Begins the format version [`super::RUNTIMES`], which the next kind needs.
    BeginRuntimes {
        at: WallTime,
    },
    Image {
        at: WallTime,
        change: crate::images::ImageChange,
    },
    /// Begins the format version [`super::RIGHTS`].
    BeginRights {
        at: WallTime,
    },
    /// Begins the format version [`super::OPERATOR`].
    BeginOperator {
        at: WallTime,
    },
    /// Begins the format version [`super::SITES`].
    BeginSites {
        at: WallTime,
    },
    /// Needs the format version [`super::SITES`].
    Patience {
        at: WallTime,
        change: crate::patience::PatienceChange,
    },
    /// Begins or ends the pause of a cluster, or of the deployment if there is no `cluster`.
    Pause {
        at: WallTime,
        cluster: Option<ClusterId>,
        change: super::state::pause::PauseChange,
    },
    /// Creates a standby cluster. If its source is a repository, `restored` names the backup that the first head starts from.
    CreateStandby {
        at: WallTime,
        cluster: Box<NewCluster>,
        source: Source,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restored: Option<Restored>,
    },
    Webhook {
        at: WallTime,
        change: WebhookChange,
    },
    /// This kind and the next one need the format version [`super::MOVING`].
    Link {
        at: WallTime,
        change: crate::links::LinkChange,
    },
    /// Creates a cluster together with the link that fills it.
    ImportByLink {
        at: WallTime,
        cluster: Box<NewCluster>,
        link: Box<crate::links::Link>,
    },
    /// Like `ChangeCluster`, for the start of an epoch or the choice of its leader, with the reports that the event shows.
    /// This kind and the next one need the format version [`super::CONSOLE`].
    ChangeLeader {
        at: WallTime,
        cluster: ClusterId,
        revision: u64,
        change: ClusterChange,
        evidence: Evidence,
    },
    /// Adds events about findings, nodes and backups. It raises no revision.
    Notices {
        at: WallTime,
        notices: Vec<Notice>,
    },
    /// Changes the projects. It needs the format version [`super::CONSOLE`].
    Project {
        at: WallTime,
        change: ProjectChange,
    },
    /// Needs the format version [`super::OPERATOR`].
    Maintenance {
        at: WallTime,
        node: NodeId,
        step: super::state::maintenance::MaintenanceStep,
    },
    /// One step of the table recovery that `RestoreCluster` has begun. It needs the format version [`super::OPERATOR`].
    TableRecovery {
        at: WallTime,
        cluster: ClusterId,
        operation: OperationId,
        step: super::state::table_recovery::RecoveryStep,
    },
    /// Another command, with the sender of the request that caused it.
    Requested {
        by: Requester,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        retry: Option<RetryKey>,
        command: Box<Command>,
    },
}

/// A cluster to create, whose members already have their nodes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct NewCluster {
    pub id: ClusterId,
    pub operation: OperationId,
    pub spec: ClusterSpec,
    pub postgres_major: u16,
    pub ports: ClusterPorts,
    pub secrets: ClusterSecrets,
    /// All members; the first one runs `initdb`, unless the cluster is a fork, and leads epoch 1.
    pub members: Vec<MemberRecord>,
}

/// One change of a single cluster's record.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum ClusterChange {
    /// Opens an election. Every member that sees the new epoch promises to acknowledge no more WAL of the old leader.
    BeginEpoch {
        epoch: Epoch,
        reason: EpochReason,
        preferred: Option<MemberId>,
        /// The start of the old leader's shutdown checkpoint, if a switchover has stopped it cleanly. Needs the format version
        /// [`super::SESSIONS`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        shutdown_checkpoint: Option<Position>,
    },
    /// Names the leader of the open election, once per epoch. The members in `rebuild` get a new incarnation with this change.
    Choose {
        epoch: Epoch,
        leader: Incarnation,
        timeline: Timeline,
        start: Position,
        sync_set: SyncSet,
        rebuild: Vec<MemberId>,
        /// Acknowledged commits that the new leader may lack. It is set only if the old leader was asynchronous.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        possible_loss: Option<PossibleLoss>,
    },
    /// Orders a candidate of the open election to copy missing WAL from another member. It is allowed once per epoch.
    FetchLog {
        fetch: LogFetch,
    },
    /// Records that the chosen leader was promoted to its timeline.
    NotePromotion {
        epoch: Epoch,
        timeline: Timeline,
        parent: Timeline,
        fork_lsn: Lsn,
        end_of_recovery: Lsn,
        system_identifier: String,
    },
    /// Records that `k` standbys of the sync set have flushed past the promotion, so the epoch contains every earlier acknowledged commit.
    Confirm {
        epoch: Epoch,
    },
    Handover {
        step: HandoverStep,
    },
    Standby {
        step: StandbyStep,
    },
    /// Adds a standby that has caught up to the sync set. The record changes before `synchronous_standby_names` does.
    AddToSyncSet {
        epoch: Epoch,
        incarnation: Incarnation,
    },
    /// Begins a change of the sync set without an election. The recorded set is widened first, so that an election finds the commits that
    /// the old or the new set acknowledged. Then Postgres loads `set`.
    SetSyncSet {
        epoch: Epoch,
        set: SyncSet,
    },
    /// Completes a change of the sync set: every WAL sender uses `set`, and `k` of its standbys have flushed all WAL acknowledged before.
    SettleSyncSet {
        epoch: Epoch,
        set: SyncSet,
    },
    /// Maps each cascaded standby to the standby that it streams from. All other standbys stream from the leader.
    SetUpstreams {
        epoch: Epoch,
        upstreams: BTreeMap<Incarnation, Incarnation>,
    },
    /// Gives a member whose WAL has diverged a new incarnation, so that its data is rewound or rebuilt.
    Rebuild {
        member: MemberId,
        incarnation: u32,
        why: String,
    },
    /// Accepts an incarnation that a member has and the record lacks. It is allowed only in the election after a recovery of the record.
    AdoptIncarnation {
        member: MemberId,
        incarnation: u32,
    },
    /// Changes the spec without changing the number of members.
    UpdateSpec {
        operation: OperationId,
        spec: Box<ClusterSpec>,
        /// The password for the role `pgstead_consumer`, if the new spec turns logical replication on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        consumer_password: Option<Secret>,
    },
    /// Changes the number of members, and possibly other parts of the spec.
    ChangeMembers {
        operation: OperationId,
        spec: Box<ClusterSpec>,
        /// The members to add to the cluster, each with the node that placement chose for it.
        #[serde(default)]
        added: Vec<MemberRecord>,
        /// The password for the role `pgstead_consumer`, if the new spec turns logical replication on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        consumer_password: Option<Secret>,
    },
    /// Changes Postgres settings, roles or databases, and possibly other parts of the spec.
    /// This is a separate kind of Raft entry, because a voter of an older version would otherwise refuse a change that the others accept.
    ChangeSettings {
        operation: OperationId,
        spec: Box<ClusterSpec>,
        /// The members to add, if the new spec changes the number of members as well as the settings.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        added: Option<Vec<MemberRecord>>,
        /// The password for the role `pgstead_consumer`, if the new spec turns logical replication on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        consumer_password: Option<Secret>,
        /// When to restart the members, if a changed setting needs a restart.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restart: Option<RestartWhen>,
        /// Passwords for the spec's roles that have no recorded password yet.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        passwords: BTreeMap<String, Secret>,
    },
    /// Records a role's new password, which the leader then sets in Postgres. `None` means that the role was dropped.
    ChangePassword {
        role: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        password: Option<Secret>,
        /// The role already has this password in Postgres, so the leader need not set it.
        #[serde(default, skip_serializing_if = "is_false")]
        has_it: bool,
    },
    /// Records that the leader has set all pending passwords in Postgres.
    SettlePasswords,
    /// Adds events for roles, databases or extensions of the spec that had vanished and that the leader has created again. Needs the format
    /// version [`super::SAFEGUARDS`].
    NoteRecreated {
        objects: Vec<String>,
    },
    /// Restores the previous Postgres settings, because a member does not start with the new ones.
    RevertSettings {
        member: MemberId,
        why: String,
    },
    /// Restores the previous runtime, image and settings, because `member` does not run with the new ones.
    RevertEnvironment {
        member: MemberId,
        why: String,
        /// The members that run with the new runtime or image, and are restarted.
        switched: BTreeSet<MemberId>,
    },
    /// A member's node has removed Postgres settings that were changed outside the spec. Needs the format version [`super::SAFEGUARDS`].
    NoteOverrides {
        member: MemberId,
        seen: crate::settings::OverridesSeen,
    },
    /// Records that every member runs with the Postgres settings that the spec had at the given cluster revision.
    SettleSettings {
        settings: u64,
    },
    /// Schedules a restart of all members for the next maintenance window.
    PlanRestart {
        operation: OperationId,
    },
    CancelPlannedRestart,
    /// Begins the planned restart, because the maintenance window is open.
    BeginPlannedRestart {
        operation: OperationId,
    },
    /// Adds an event that says why the controller has begun a switchover or a move. Needs the format version [`super::FLEET`].
    NoteRebalanced {
        why: String,
    },
    /// Changes the readers or warm standbys. Needs the format version [`super::FLEET`].
    Extra {
        step: super::state::extras::ExtraStep,
    },
    /// Marks a member for removal, because the cluster has more members than its spec asks for.
    MarkLeaving {
        member: MemberId,
        /// Another member that was marked for removal and now stays in the cluster, because the lost `member` leaves in its place.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        instead_of: Option<MemberId>,
    },
    /// Begins to replace a member by a new one on another node. Both are members until the new one has caught up.
    MoveMember {
        operation: OperationId,
        member: MemberId,
        added: MemberRecord,
    },
    /// Begins to move a member while another move is running. After several hosts are lost, commits may wait until all their members are
    /// replaced. This is a separate kind of Raft entry, so that a voter of an older version stops instead of refusing the second move.
    AlsoMoveMember {
        operation: OperationId,
        member: MemberId,
        added: MemberRecord,
    },
    /// Begins to move a member although another operation is pending. `MoveMember` and `AlsoMoveMember` are refused in that case, and must
    /// stay so for stored Raft entries to replay with the same result. Needs the format version [`super::SAFEGUARDS`].
    ReplaceMember {
        operation: OperationId,
        member: MemberId,
        added: MemberRecord,
    },
    /// Cancels a move: the old member stays and the new one leaves. An operator asked for that, or the new member was lost.
    CancelMove {
        operation: OperationId,
        why: String,
    },
    /// Removes a leaving member that is no longer in any sync set.
    RemoveMember {
        member: MemberId,
        /// The member's node was unreachable when the member was removed.
        #[serde(default, skip_serializing_if = "is_false")]
        lost: bool,
    },
    /// Forgets a member that was removed while its node was unreachable. The node is back, and keeps the data as an orphaned volume.
    LeaveVolume {
        member: MemberId,
    },
    /// Lets a reachable node delete a removed member's volume, because the remaining members are healthy and have all the data.
    ReleaseData {
        member: MemberId,
        /// Identifies the daemon process that may delete the removed member's volume. A restarted daemon needs a new permission.
        session: u64,
        /// The snapshots that are deleted with the volume, so that an event can report them. Needs the format version
        /// [`super::SAFEGUARDS`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        snapshots: Vec<SnapshotId>,
    },
    RequestSwitchover {
        operation: OperationId,
        to: MemberId,
    },
    /// Like `RequestSwitchover`, to a member that an operator named in a cluster with `leader_regions`. This kind and the next two need
    /// the format version [`super::REGIONS`].
    ChooseLeader {
        operation: OperationId,
        to: MemberId,
    },
    /// Begins the switchover that brings the leader back to a home region.
    ReturnHome {
        at: WallTime,
        operation: OperationId,
        to: MemberId,
    },
    /// Lets the leader return home again, after an operator had chosen another one.
    ResumeHome {
        operation: OperationId,
        /// The same request has changed the spec, and `operation` is that change. Otherwise it is new, and succeeds at once.
        with_update: bool,
    },
    /// Schedules a switchover for a later time.
    ScheduleSwitchover {
        scheduled: ScheduledSwitchover,
    },
    /// An operator cancels the scheduled switchover.
    CancelSwitchover {
        operation: OperationId,
    },
    /// Drops the scheduled switchover, because it could not begin before its deadline.
    MissSwitchover {
        operation: OperationId,
        why: String,
    },
    /// Begins the scheduled switchover, because its time has come.
    BeginScheduledSwitchover {
        operation: OperationId,
        to: MemberId,
    },
    /// Begins a forced failover: an election that does not wait for the promises of unreachable members.
    /// `epoch` may skip numbers, so that it is greater than any epoch that a member has promised.
    ForceEpoch {
        at: WallTime,
        epoch: Epoch,
        operation: OperationId,
        to: MemberId,
        by: String,
        loss: ForcedLoss,
    },
    /// Withdraws the consent to a loss before a leader is chosen. The election goes on as an ordinary one. Needs the format version
    /// [`super::RIGHTS`].
    CancelForcedFailover {
        operation: OperationId,
    },
    /// In a switchover, the leader has finished its checkpoint. It now disconnects its clients and stops cleanly.
    DrainLeader,
    /// Like `DrainLeader`, while gateways have sessions with `LISTEN`. This kind and the next four need the format version
    /// [`super::SESSIONS`].
    DrainLeaderWithListeners,
    /// In a switchover, makes the gateways hold each session's next transaction.
    ParkSessions,
    /// Ends the hold without stopping the leader, because a transaction is still open.
    ResumeSessions,
    /// Makes the gateways move sessions away from exactly these standbys.
    VacateStandbys {
        members: BTreeSet<MemberId>,
    },
    /// Makes a running switchover or restart go on without waiting for open transactions.
    SkipPatience {
        operation: OperationId,
    },
    /// Tells a member's node to run its hook `pre-stop`. Needs the format version [`super::CONSOLE`].
    AnnounceStop {
        member: MemberId,
    },
    /// Changes the size within the bounds of `[autoscale]`. Needs the format version [`super::FLEET`].
    Autoscale {
        step: crate::autoscale::ScalingStep,
    },
    /// A step of a minor upgrade. It needs the format version [`crate::record::MOVING`].
    MinorVersion {
        minor: super::state::minor_version::MinorChange,
    },
    /// Ends a switchover, with success or with a failure.
    EndSwitchover {
        failure: Option<String>,
    },
    RequestRestart {
        operation: OperationId,
    },
    /// Restarts this member's Postgres next. `None` records that the member being restarted is running again.
    RestartMember {
        member: Option<MemberId>,
    },
    /// Restarts the leader: it hands over to `to` and returns as a standby. If `to` is the leader itself, it leads again.
    RestartLeader {
        to: MemberId,
    },
    EndRestart {
        failure: Option<String>,
    },
    /// A step of the restart, stop, start or rebuild of one member. Needs the format version [`super::OPERATOR`].
    ByHand {
        member: MemberId,
        step: super::state::by_hand::ByHandStep,
    },
    RequestDelete {
        operation: OperationId,
    },
    /// Deletes a cluster reversibly: its members stop, and their volumes are kept for a limited time.
    DeleteForNow {
        operation: OperationId,
        deleted: Deleted,
    },
    /// Reactivates a deleted cluster whose volumes were kept.
    Undelete {
        operation: OperationId,
    },
    /// A step into sleep or out of it. It needs the format version [`super::FLEET`].
    Sleep {
        step: crate::sleep::SleepStep,
    },
    /// In a rollback, makes the cluster reject clients, so that the cluster `to` can replace it.
    SetAside {
        to: ClusterId,
    },
    /// Undoes a rollback: the cluster that was kept aside replaces the cluster that had replaced it.
    TakeBackPlace {
        operation: OperationId,
        /// The name under which the replaced cluster is kept.
        kept_as: String,
    },
    /// Cancels a pending rollback, so that this cluster replaces no other cluster.
    CancelPlace {
        operation: OperationId,
        why: String,
    },
    /// Like `CancelPlace`, and deletes this cluster if it was made for the rollback. Needs the format version [`super::RIGHTS`].
    AbandonRollback {
        operation: OperationId,
        why: String,
    },
    /// Records that a node has deleted the volume of a removed member, or of a deleted cluster's member.
    NoteRemoved {
        member: MemberId,
    },
    /// Replaces the cluster's certificates, because the set of nodes has changed.
    ReplaceSecrets {
        secrets: ClusterSecrets,
    },
}

impl Command {
    /// True if the command creates a fork whose standbys start from snapshots on their own nodes.
    pub fn has_seeds(&self) -> bool {
        match self {
            Self::ForkCluster { forked, .. } | Self::RollBackCluster { forked, .. } => !forked.seeds.is_empty(),
            Self::Requested { command, .. } => command.has_seeds(),
            _ => false,
        }
    }
}

/// A change of an import or a promotion. Needs the format version [`super::MOVING`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceChange {
    /// Creates the standby cluster of an import.
    BeginImport {
        new: Box<NewCluster>,
        import: Box<Import>,
    },
    /// Gives an import another address of the same server.
    UpdateImport {
        address: Box<ServerAddress>,
        allowed_superusers: BTreeSet<String>,
    },
    ForgetImport,
    /// Begins or renews a promotion. `limits` has the source's values of settings such as `max_connections`.
    RequestPromotion {
        promotion: Promotion,
        limits: BTreeMap<String, u64>,
    },
    /// Raises [`Promotion::source_reached`].
    NoteSourceReached {
        position: Position,
    },
    /// Opens the first election. Without `seal`, commits of the source may be lost.
    Promote {
        revision: u64,
        end: FollowingEnd,
        seal: Option<Position>,
    },
    /// A promotion can fail only before its election.
    EndPromotion {
        operation: OperationId,
        failure: Option<String>,
    },
}
