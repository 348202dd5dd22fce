//! A cluster as the API shows it: its leader, its sync set, each member's state, and the commits that losing the leader would lose.

use super::autoscale::ScaledView;
use super::backups::{ProtectionView, RestoredView, protection};
use super::durability;
use super::losses::{LossView, losses};
use super::standby::{ImportedView, StandbyView};
use super::world::{cluster_named, cluster_ref, member_name, member_ref};
use super::{
    ClusterRef, FindingView, ForcedView, MemberRef, MemberView, Role, ScheduledView, SlotsView, World, finding, writes,
};
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, EpochReason, HistoryEntry, Leadership, Lifecycle, SyncSet};
use pgstead_types::report::ClientAccess;
use pgstead_types::spec::gateway::Reads;
use pgstead_types::spec::{Cascade, ClusterSpec};
use pgstead_types::{ClusterId, Epoch, Lsn, OperationId, SnapshotId, Timeline};
use serde::{Deserialize, Serialize};

/// One Postgres cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterView {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    pub name: String,
    /// Increases with every change; used as the ETag.
    pub revision: u64,
    pub created_at: String,
    pub health: Health,
    /// The reason for the health status, in one sentence.
    pub why: String,
    pub postgres_major: u16,
    /// The value of `[gateway] reads` that is in force. Set if the members are in several regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub reads: Option<Reads>,
    /// The source of the data, if the cluster is a fork.
    pub forked: Option<ForkedView>,
    /// The backup that the cluster was restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredView>,
    /// One entry for each of its repositories.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<ProtectionView>,
    /// The cluster that is replacing this one, or has replaced it. This one accepts no clients until that is undone.
    pub kept_aside_by: Option<ClusterRef>,
    /// The cluster that this one will replace.
    pub takes_place_of: Option<ClusterRef>,
    /// Set if the cluster is deleted. It can be undeleted until this time.
    #[serde(default)]
    pub deleted_until: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sleep: Option<super::sleep::SleepView>,
    #[schema(value_type = crate::schema::SpecSchema)]
    pub spec: ClusterSpec,
    /// The chosen size, if the spec has `autoscale`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaled: Option<ScaledView>,
    pub ports: PortsView,
    /// Increases with every change of leader.
    #[schema(value_type = u64)]
    pub epoch: Epoch,
    pub phase: Phase,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The reason for the election, in snake case; `null` if no election is open.
    #[schema(value_type = Option<String>)]
    pub electing_because: Option<EpochReason>,
    pub leader: Option<MemberRef>,
    /// Set in the modes `following` and `sealed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyView>,
    /// Set from a physical import until it is finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<ImportedView>,
    /// The timeline that this epoch's leader uses or will use.
    #[schema(value_type = Option<u32>)]
    pub timeline: Option<Timeline>,
    pub sync_set: SyncSetView,
    /// What would be lost if the leader were lost now.
    pub rpo: RpoView,
    /// What the loss of each zone and region would mean now. Empty while no leader is observed.
    #[serde(default)]
    pub losses: Vec<LossView>,
    /// The same for each host that has a member or a vote.
    #[serde(default)]
    pub host_losses: Vec<LossView>,
    pub members: Vec<MemberView>,
    /// The leader's replication slots; `null` while they are not observed.
    pub slots: Option<SlotsView>,
    /// One entry per promotion, oldest first.
    pub history: Vec<HistoryView>,
    /// A scheduled switchover.
    pub scheduled: Option<ScheduledView>,
    /// Forced failovers, oldest first.
    pub forced: Vec<ForcedView>,
    /// The operation under way, if there is one.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub operation: Option<OperationId>,
    /// Whether this response includes the controller's observations. If not, every member's `observed` is `null`.
    pub observed: bool,
    /// Most severe first.
    pub findings: Vec<FindingView>,
}

/// The source of a fork's data. The source may no longer exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForkedView {
    #[schema(value_type = String, format = "uuid")]
    pub cluster: ClusterId,
    /// That cluster's name when it was forked.
    pub name: String,
    #[schema(value_type = String, format = "uuid")]
    pub snapshot: SnapshotId,
    /// The point in time that the data reflects.
    pub taken_at: String,
}

/// A cluster in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterSummary {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    pub name: String,
    /// Absent for the project `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    pub revision: u64,
    pub health: Health,
    pub why: String,
    pub postgres_major: u16,
    #[schema(value_type = u64)]
    pub epoch: Epoch,
    pub phase: Phase,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    pub leader: Option<MemberRef>,
    /// Number of healthy members; `null` if the controller is unreachable.
    pub members_well: Option<u32>,
    pub members: u32,
    pub rpo: RpoView,
    /// The codes of its findings of severity `error`. A cluster that serves its clients can have some, such as failing backups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// Everything runs as the spec says.
    Healthy,
    /// Serves reads and writes, with less in reserve than the spec says.
    Degraded,
    /// Reads are served, and nothing can be committed: too few standbys stream, or the leader takes no writes; `why` has the reason.
    WritesWait,
    /// The cluster has no leader now.
    NoLeader,
    Creating,
    /// The cluster is stopped and kept for a limited time, and can be undeleted.
    Deleted,
    /// Its volumes are being removed.
    Deleting,
    /// Nothing is observed.
    Unknown,
}

/// The phase of the current epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// No member leads. An election is open, unless the cluster has a `mode`.
    Electing,
    /// The leader is named and promotes.
    Chosen,
    /// The leader is promoted, and waits for enough standbys to flush its new timeline.
    Promoted,
    /// Clients are let in.
    Confirmed,
}

/// A lasting state in which a cluster needs no leader. Later versions may add modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = ClusterMode)]
pub enum Mode {
    /// A standby cluster replays the WAL of its source, and serves only reads.
    Following,
    /// The cluster has stopped writing for a successor.
    Sealed,
    /// All members are stopped until the next login.
    Asleep,
    /// A mode of a later version.
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PortsView {
    /// The port of Postgres itself on each member.
    pub postgres: u16,
    /// The gateways' read-write port.
    pub read_write: u16,
    /// The gateways' read-only port.
    pub read_only: u16,
}

/// The standbys that count towards synchronous commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SyncSetView {
    /// Names of the standbys. While an election is open: the last leader's set.
    pub members: Vec<String>,
    /// How many of them must have a commit on disk before it is acknowledged.
    pub needed: u8,
    /// A description of the set that it is changing to; `null` if no change is in progress.
    pub becoming: Option<String>,
    /// How many standbys in the set are streaming from the leader; `null` if unknown.
    pub streaming: Option<u32>,
}

/// The current recovery point objective.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RpoView {
    pub state: RpoState,
    /// A human-readable explanation.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RpoState {
    /// Nothing acknowledged would be lost.
    Zero,
    /// Nothing acknowledged would be lost, and nothing new is acknowledged.
    WritesWait,
    /// Everything that is acknowledged is on one disk only.
    SingleCopy,
    /// Commits wait for no standby, so WAL that no standby has received would be lost.
    Asynchronous,
    /// The leader commits without a standby until one returns. Everything written since then would be lost.
    Unbounded,
    Unknown,
}

/// A past promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HistoryView {
    #[schema(value_type = u64)]
    pub epoch: Epoch,
    #[schema(value_type = u32)]
    pub timeline: Timeline,
    #[schema(value_type = u32)]
    pub parent: Timeline,
    #[schema(value_type = String)]
    pub fork_lsn: Lsn,
    /// Its name, or its id when it has left the cluster.
    pub leader: String,
    /// A description of the possible data loss; `null` if nothing was lost.
    pub possible_loss: Option<String>,
    /// A lower bound of the possible loss, in bytes of WAL; `null` if nothing was lost or the amount is unknown.
    pub possible_loss_bytes: Option<u64>,
}

impl ClusterView {
    pub fn new(world: &World<'_>, cluster: &ClusterRecord) -> Self {
        let members: Vec<MemberView> =
            cluster.members.values().map(|member| MemberView::new(world, cluster, member)).collect();
        let (health, why) = judge(world, cluster, &members);
        let (losses, host_losses): (Vec<_>, Vec<_>) =
            losses(world, cluster, &members).into_iter().partition(|loss| loss.node.is_none());
        let mut findings = finding::of_cluster(world, cluster);
        if matches!(health, Health::Degraded | Health::WritesWait | Health::NoLeader) {
            finding::ensure_explained(world, cluster, &why, &mut findings);
        }
        Self {
            id: cluster.id,
            name: cluster.spec.name.clone(),
            revision: cluster.revision,
            created_at: cluster.created_at.to_string(),
            health,
            why,
            postgres_major: cluster.postgres_major,
            kept_aside_by: cluster.aside.map(|aside| cluster_named(world.record, aside.to)),
            takes_place_of: cluster.takes_place.as_ref().map(|place| cluster_named(world.record, place.of)),
            deleted_until: cluster.deleted().map(|deleted| deleted.until.to_string()),
            sleep: super::sleep::SleepView::of(world, cluster, &members),
            restored: cluster.restored.as_ref().map(RestoredView::from),
            backups: protection(world, cluster),
            forked: cluster.forked.as_ref().map(|forked| ForkedView {
                cluster: forked.cluster,
                name: forked.name.clone(),
                snapshot: forked.snapshot,
                taken_at: forked.taken.to_string(),
            }),
            spec: crate::apply::secrets::hidden(cluster.spec.clone()),
            reads: world.record.spans_regions(cluster).then(|| cluster.reads()),
            scaled: (!cluster.spec.autoscale.is_off()).then(|| ScaledView::new(cluster)),
            ports: PortsView {
                postgres: cluster.ports.postgres,
                read_write: cluster.ports.read_write,
                read_only: cluster.ports.read_only,
            },
            epoch: cluster.epoch,
            phase: Phase::of(cluster),
            mode: Mode::of(cluster),
            electing_because: match cluster.leadership {
                Leadership::Electing { reason, .. } => Some(nearest_released(reason)),
                _ => None,
            },
            leader: cluster.leader().map(member_ref),
            standby: StandbyView::of(world, cluster),
            imported: ImportedView::of(world, cluster),
            timeline: cluster.config().map(|config| config.timeline),
            sync_set: SyncSetView::new(world, cluster),
            rpo: RpoView::new(world, cluster),
            losses,
            host_losses,
            members,
            slots: SlotsView::of(world, cluster),
            history: cluster.history.iter().map(|entry| HistoryView::new(cluster, entry)).collect(),
            scheduled: ScheduledView::of(cluster),
            forced: cluster.forced.iter().map(|forced| ForcedView::new(cluster, forced)).collect(),
            operation: operation(cluster),
            observed: world.observed.is_some(),
            findings,
        }
    }

    pub fn as_ref(&self) -> ClusterRef {
        ClusterRef { id: self.id, name: self.name.clone() }
    }
}

impl ClusterSummary {
    pub fn new(world: &World<'_>, cluster: &ClusterRecord) -> Self {
        let members: Vec<MemberView> =
            cluster.members.values().map(|member| MemberView::new(world, cluster, member)).collect();
        let (health, why) = judge(world, cluster, &members);
        let ClusterRef { id, name } = cluster_ref(cluster);
        Self {
            id,
            name,
            revision: cluster.revision,
            health,
            why,
            postgres_major: cluster.postgres_major,
            epoch: cluster.epoch,
            phase: Phase::of(cluster),
            mode: Mode::of(cluster),
            leader: cluster.leader().map(member_ref),
            project: cluster.spec.project.clone(),
            members_well: world.observed.map(|_| count(members.iter().filter(|member| member.is_well()))),
            members: count(members.iter()),
            errors: finding::error_codes(world, cluster),
            rpo: RpoView::new(world, cluster),
        }
    }
}

fn count<T>(items: impl Iterator<Item = T>) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}

fn operation(cluster: &ClusterRecord) -> Option<OperationId> {
    match cluster.lifecycle {
        Lifecycle::Deleting { operation } => Some(operation),
        Lifecycle::Deleted(deleted) => deleted.operation,
        Lifecycle::Active => (cluster.restart.as_ref().map(|restart| restart.operation))
            .or(cluster.switchover.as_ref().map(|switchover| switchover.operation))
            .or(cluster.forced.last().filter(|forced| !forced.ended).map(|forced| forced.operation))
            .or(cluster.moving.map(|moving| moving.operation))
            .or(cluster.updating)
            .or(cluster.creating),
    }
}

/// Released clients cannot parse an answer with a reason that they do not know. The election's event has the exact one.
fn nearest_released(reason: EpochReason) -> EpochReason {
    use EpochReason::*;
    match reason {
        LockedOut => NodeLost,
        FollowingEnded | Unsealed | Woken => Restart,
        Created | PostgresEnded | NodeLost | NodeSilent | CutFromStandbys | PostgresHung | StorageFailed
        | DataCorruption | SyncSetChange | PromotionFailed | Switchover | Restart | Forced | RecordBehind
        | Undeleted => reason,
    }
}

impl Phase {
    fn of(cluster: &ClusterRecord) -> Self {
        match cluster.leadership {
            Leadership::Electing { .. } => Phase::Electing,
            Leadership::Chosen { .. } => Phase::Chosen,
            Leadership::Promoted { .. } => Phase::Promoted,
            Leadership::Confirmed { .. } => Phase::Confirmed,
            // Released clients cannot parse a list of clusters with any other phase.
            Leadership::Following { .. } | Leadership::Sealed { .. } | Leadership::Asleep { .. } => Phase::Electing,
        }
    }
}

impl Mode {
    fn of(cluster: &ClusterRecord) -> Option<Self> {
        match cluster.leadership {
            Leadership::Following { .. } => Some(Mode::Following),
            Leadership::Sealed { .. } => Some(Mode::Sealed),
            Leadership::Asleep { .. } => Some(Mode::Asleep),
            _ => None,
        }
    }
}

/// Standbys of the sync set that stream to the leader; `None` while no leader of this epoch is seen.
fn streaming(world: &World<'_>, cluster: &ClusterRecord) -> Option<u32> {
    let set = &cluster.config()?.sync_set.members;
    let primary = world.leading(cluster)?;
    let counts = |standby: &&pgstead_types::Incarnation| {
        primary.senders.iter().any(|sender| sender.streaming && sender.incarnation.as_ref() == Some(*standby))
    };
    Some(count(set.iter().filter(counts)))
}

impl SyncSetView {
    fn new(world: &World<'_>, cluster: &ClusterRecord) -> Self {
        let Some(config) = cluster.configs.last() else {
            return Self { members: Vec::new(), needed: cluster.spec.needed(), becoming: None, streaming: None };
        };
        let names = |set: &SyncSet| {
            let mut names: Vec<String> =
                set.members.iter().map(|standby| member_name(cluster, standby.member)).collect();
            names.sort();
            names
        };
        let becoming = config.target.as_ref().map(|change| &change.set).map(|target| match target.needed {
            0 => "the leader alone".to_string(),
            needed => format!("any {needed} of {}", names(target).join(", ")),
        });
        let (members, needed) = (names(&config.sync_set), config.sync_set.needed);
        Self { members, needed, becoming, streaming: streaming(world, cluster) }
    }
}

impl RpoView {
    pub(super) fn new(world: &World<'_>, cluster: &ClusterRecord) -> Self {
        let of = |state, text: String| Self { state, text };
        if let Some(pgstead_types::record::Source::Repository(from)) = cluster.source() {
            let text = format!("the commits that are not in repository {}, if the source is lost", from.repository);
            return of(RpoState::Asynchronous, text);
        }
        if cluster.following.is_some() {
            return of(
                RpoState::Asynchronous,
                "the commits that have not arrived here, if the source is lost".to_string(),
            );
        }
        if let Some(why) = durability::at_risk(world, cluster) {
            return of(RpoState::Unbounded, format!("not 0: {why}"));
        }
        if cluster.is_asleep() && cluster.members.len() > 1 {
            return of(
                RpoState::Zero,
                format!("0: the cluster is asleep, and every commit is on {} disks", cluster.members.len()),
            );
        }
        let Some(config) = cluster.config().filter(|_| cluster.is_confirmed() || cluster.is_asleep()) else {
            return of(
                RpoState::WritesWait,
                "0, and writes wait: no leader is confirmed, so nothing new is acknowledged, and only a member that has \
                 every acknowledged commit can become the leader"
                    .to_string(),
            );
        };
        let needed = u32::from(config.sync_set.needed);
        if config.asynchronous {
            return of(
                RpoState::Asynchronous,
                "any commits that the standbys have not received yet, if the leader is lost: commits do not wait \
                 for a standby"
                    .to_string(),
            );
        }
        if needed == 0 && cluster.members.len() > 1 {
            return of(RpoState::Unbounded, alone_text(world, cluster));
        }
        if needed == 0 {
            return of(
                RpoState::SingleCopy,
                "everything, if the node's disk is lost: this cluster has one member and so one copy".to_string(),
            );
        }
        if durability::is_unconfirmed(world, cluster) {
            return of(RpoState::Unknown, "not known: the leader has not loaded the recorded sync set".to_string());
        }
        match streaming(world, cluster) {
            Some(streaming) if streaming >= needed => {
                of(RpoState::Zero, format!("0: every acknowledged commit is on {} disks", needed + 1))
            }
            Some(streaming) => of(
                RpoState::WritesWait,
                format!(
                    "0, and writes wait: {streaming} of the {needed} standbys that must have a commit on disk are \
                     streaming; acknowledged commits are on {} disks",
                    needed + 1
                ),
            ),
            None => of(
                RpoState::Unknown,
                format!(
                    "not observed now; by the record, a commit is acknowledged only once it is on {} disks",
                    needed + 1
                ),
            ),
        }
    }
}

/// Describes the WAL that only the leader has, as far as it can be measured.
fn alone_text(world: &World<'_>, cluster: &ClusterRecord) -> String {
    let nearest = world.leading(cluster).and_then(|primary| {
        let flushed = primary.senders.iter().filter(|sender| sender.incarnation.is_some()).filter_map(|s| s.flushed);
        flushed.max().map(|flushed| primary.flushed.bytes_since(flushed))
    });
    match nearest {
        Some(bytes) => {
            format!("unbounded: the leader commits without a standby, and the nearest standby is {bytes} behind it")
        }
        None => "unbounded: the leader commits without a standby, and no standby streams from it".to_string(),
    }
}

impl HistoryView {
    fn new(cluster: &ClusterRecord, entry: &HistoryEntry) -> Self {
        Self {
            epoch: entry.epoch,
            timeline: entry.timeline,
            parent: entry.parent,
            fork_lsn: entry.fork_lsn,
            leader: member_name(cluster, entry.leader),
            possible_loss: entry.possible_loss.map(|loss| loss.to_string()),
            possible_loss_bytes: entry.possible_loss.and_then(|loss| loss.bytes),
        }
    }
}

/// A standby cluster or a demoted cluster is healthy if every member gets all WAL that it should.
fn judge_with_head(world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> (Health, String) {
    let Some(standby) = StandbyView::of(world, cluster).filter(|_| world.observed.is_some()) else {
        return (Health::Unknown, "the controller could not be asked".to_string());
    };
    let is_ill = |member: &&MemberView| !member.is_well() || writes::trouble(world, member.id).is_some();
    let ill: Vec<&str> = members.iter().filter(is_ill).map(|member| member.name.as_str()).collect();
    let stalled = finding::first_with(world, cluster, &["replay_stalled", "settings_refused"]);
    let (health, detail) = match (&standby.problem, stalled) {
        _ if cluster.creating.is_some() => (Health::Creating, "its members are being copied".to_string()),
        _ if cluster.aside.is_some() => (Health::Healthy, "it is kept aside and takes no clients".to_string()),
        _ if !cluster.serves_only_reads() => (Health::NoLeader, "clients wait".to_string()),
        (Some(problem), _) => (Health::Degraded, format!("no WAL arrives: {problem}")),
        _ if !ill.is_empty() => (Health::Degraded, format!("unhealthy: {}", ill.join(", "))),
        (None, Some(found)) => (Health::Degraded, found.message.clone()),
        (None, None) => (Health::Healthy, "it serves only reads".to_string()),
    };
    (health, format!("{}; {detail}", standby.in_words()))
}

/// A sleeping cluster is healthy while every member's node reports its data.
fn judge_asleep(world: &World<'_>, members: &[MemberView]) -> (Health, String) {
    let has_data = |member: &MemberView| {
        member.observed.as_ref().is_some_and(|seen| !seen.stale && seen.data == super::member::DataState::Present)
    };
    let ill: Vec<&str> = members.iter().filter(|member| !has_data(member)).map(|member| member.name.as_str()).collect();
    match world.observed {
        None => (
            Health::Unknown,
            "it is asleep, and the controller could not be asked; a wake needs the controller".to_string(),
        ),
        Some(_) if ill.is_empty() => (Health::Healthy, "it is asleep; the next login wakes it".to_string()),
        Some(_) => (Health::Degraded, format!("it is asleep; unhealthy: {}", ill.join(", "))),
    }
}

/// Judges a confirmed cluster without a fresh report of its primary. The leader may still commit behind a broken line to the controller, or
/// without its daemon. The controller then hears that from the standbys.
fn judge_unseen_leader(world: &World<'_>, cluster: &ClusterRecord, leader: &str) -> (Health, String) {
    let Some(config) =
        cluster.config().filter(|_| finding::first_with(world, cluster, &["daemon_unreachable"]).is_some())
    else {
        return (Health::NoLeader, format!("{leader} is the recorded leader, but is not seen running as the primary"));
    };
    let streams = |member: &&pgstead_types::Incarnation| {
        world.fresh(member.member).and_then(|seen| seen.report.as_standby()).is_some_and(|standby| {
            standby.upstream.is_some_and(|upstream| upstream.is_of(config.leader.member, cluster.epoch))
                && standby.receiver.is_some_and(|receiver| receiver.streaming)
        })
    };
    let unseen = format!("{leader} leads, but its node does not report to the controller");
    match config.sync_set.members.iter().filter(streams).count() >= usize::from(config.sync_set.needed) {
        true => (Health::Degraded, format!("{unseen}; enough standbys stream from it for commits")),
        false => (Health::Unknown, format!("{unseen}; too few standbys are seen streaming to tell whether it commits")),
    }
}

pub(super) fn judge(world: &World<'_>, cluster: &ClusterRecord, members: &[MemberView]) -> (Health, String) {
    if let Lifecycle::Deleting { .. } = cluster.lifecycle {
        return (Health::Deleting, format!("{} members still have a volume", members.len()));
    }
    if let Some(deleted) = cluster.deleted() {
        let state = if cluster.is_kept_by_upgrade() { "stopped by an upgrade or its undo" } else { "deleted" };
        return (Health::Deleted, format!("{state}, and kept until {}", deleted.until));
    }
    if cluster.is_held_by_upgrade() {
        return match cluster.seal {
            Some(_) => (Health::NoLeader, "writes are paused for a major upgrade".to_string()),
            None => (Health::Creating, "a major upgrade is converting this copy".to_string()),
        };
    }
    let leader = cluster.leadership.leader().map(|id| member_name(cluster, id)).unwrap_or_default();
    match &cluster.leadership {
        _ if cluster.creating.is_some() && !cluster.has_stable_roles() => {
            return (Health::Creating, format!("the first leader, {leader}, is being created"));
        }
        Leadership::Electing { .. } => {
            return (Health::NoLeader, format!("epoch {} has no leader yet: members are promising", cluster.epoch));
        }
        Leadership::Chosen { .. } => {
            return (Health::NoLeader, format!("{leader} is elected and waiting to be promoted"));
        }
        Leadership::Promoted { .. } => {
            let needed = cluster.config().map_or(0, |config| config.sync_set.needed);
            return (
                Health::NoLeader,
                format!(
                    "{leader} is promoted; {needed} of its standbys must have the promotion on disk before clients \
                     can connect"
                ),
            );
        }
        Leadership::Following { .. } | Leadership::Sealed { .. } => {
            return judge_with_head(world, cluster, members);
        }
        Leadership::Asleep { .. } => return judge_asleep(world, members),
        Leadership::Confirmed { .. } if cluster.sleeps() => {
            return (Health::Healthy, "it is falling asleep; the next login wakes it".to_string());
        }
        Leadership::Confirmed { .. } => {}
    }
    if world.observed.is_none() {
        return (Health::Unknown, "the controller could not be asked".to_string());
    }
    let alone = cluster.config().is_some_and(|config| config.asynchronous);
    let Some(primary) = world.leading(cluster) else {
        return judge_unseen_leader(world, cluster, &leader);
    };
    let trouble = |member: &MemberView| Some(format!("{} ({})", member.name, writes::trouble(world, member.id)?));
    if primary.access != ClientAccess::Open && cluster.aside.is_none() {
        let of_leader = members.iter().filter(|member| member.role == Role::Leader).find_map(trouble);
        return match of_leader {
            Some(leader) => (Health::NoLeader, format!("{leader} leads and accepts no clients")),
            None => (Health::NoLeader, format!("{leader} leads and does not let clients in yet")),
        };
    }
    let set = SyncSetView::new(world, cluster);
    let streaming = set.streaming.unwrap_or(0);
    if streaming < u32::from(set.needed) {
        return (
            Health::WritesWait,
            format!(
                "{streaming} of the {} standbys that must have a commit on disk are streaming from {leader}",
                set.needed
            ),
        );
    }
    if let Some(why) = writes::refused(world, cluster, primary) {
        return (Health::WritesWait, why);
    }
    if let Some(closed) = finding::first_with(world, cluster, &["import_not_promoted"]) {
        return (Health::Degraded, closed.message.clone());
    }
    if let Some(why) = durability::at_risk(world, cluster) {
        return (Health::Degraded, why);
    }
    if set.needed < cluster.spec.needed() {
        let text = match set.needed {
            0 => format!("{leader} commits without a standby: none is there to receive the commits"),
            needed => format!(
                "sync_replicas is {needed} until more standbys have caught up; the spec asks for {}",
                cluster.spec.needed()
            ),
        };
        return (Health::Degraded, text);
    }
    // A cluster is no worse off while an extra standby is being copied or removed.
    let is_expected =
        |member: &MemberView| member.duty.is_full() || member.standing == pgstead_types::record::Standing::Settled;
    let ill: Vec<&str> = members
        .iter()
        .filter(|member| is_expected(member) && !member.is_well())
        .map(|member| member.name.as_str())
        .collect();
    if !ill.is_empty() {
        return (Health::Degraded, format!("{leader} leads; unhealthy: {}", ill.join(", ")));
    }
    let troubled: Vec<String> = members.iter().filter_map(trouble).collect();
    if !troubled.is_empty() {
        return (Health::Degraded, format!("{leader} leads; in trouble: {}", troubled.join(", ")));
    }
    if set.needed > 0 && durability::is_unconfirmed(world, cluster) {
        return (Health::Degraded, format!("{leader} has not loaded the recorded sync set"));
    }
    if let Some(found) = finding::first_with(world, cluster, &["replay_stalled", "replay_delayed", "settings_refused"])
    {
        return (Health::Degraded, found.message.clone());
    }
    let (survive, place) = (cluster.spec.survive, |member: &MemberView| world.record.place_of(member.node.id));
    if let Some(home) = members.iter().find(|member| member.role == Role::Leader).and_then(place)
        && members.iter().filter(|member| member.in_sync_set).filter_map(place).any(|at| survive.joins(&at, &home))
    {
        return (Health::Degraded, format!("a standby in the {survive} of {leader} counts in the sync set"));
    }
    // Cascaded standbys are not in the sync set. With cascading, one standby more than a commit needs is enough.
    let spares = cluster.spec.cascade != Cascade::None && set.members.len() > usize::from(set.needed);
    let total = members.len().saturating_sub(1 + world.record.neighbours(cluster).len());
    if set.members.len() < total && !alone && !spares {
        return (Health::Degraded, format!("{} of {total} standbys count in the sync set", set.members.len()));
    }
    if cluster.aside.is_some() {
        return (
            Health::Healthy,
            format!("{leader} leads and every standby streams; it is kept aside and takes no clients"),
        );
    }
    (Health::Healthy, format!("{leader} leads and every standby streams"))
}
