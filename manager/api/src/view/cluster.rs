//! A cluster as the API shows it, alone and in a list. Its parts have files of their own.

use super::autoscale::ScaledView;
use super::backups::{ProtectionView, RestoredView, protection};
use super::health::{Health, judge};
use super::leadership::{HistoryView, Mode, Phase, nearest_released};
use super::losses::{LossView, losses};
use super::standby::{ImportedView, StandbyView};
use super::sync_set::{RpoView, SyncSetView, count};
use super::tuning::{TunedView, without_default_tuning};
use super::world::{cluster_named, cluster_ref, member_ref};
use super::{ClusterRef, FindingView, ForcedView, MemberRef, MemberView, ScheduledView, SlotsView, World, finding};
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, EpochReason, Leadership, Lifecycle};
use pgstead_types::spec::gateway::Reads;
use pgstead_types::spec::{ClusterSpec, Tuning};
use pgstead_types::{ClusterId, Epoch, OperationId, SnapshotId, Timeline};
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
    /// The cluster's own pause or the deployment's, whichever ends later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<super::pause::PauseView>,
    #[schema(value_type = crate::schema::SpecSchema)]
    pub spec: ClusterSpec,
    /// The Postgres settings that follow from the spec's `tuning`, with their reasons. If there are some and `spec` lacks that key, it is `ssd`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tuned: Vec<TunedView>,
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
    /// How near Postgres is to a wraparound, or to the end of a sequence. Absent until a leader has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<super::limits::LimitsView>,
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
    /// An operator has paused it, alone or with the deployment, so no failover begins.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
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

impl ClusterView {
    /// The spec with the default tuning, which the field `spec` leaves out.
    pub fn tuned_spec(&self) -> ClusterSpec {
        let default = (!self.tuned.is_empty()).then_some(Tuning::Ssd);
        ClusterSpec { tuning: self.spec.tuning.or(default), ..self.spec.clone() }
    }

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
            pause: super::pause::PauseView::of_cluster(world.record, cluster),
            restored: cluster.restored.as_ref().map(RestoredView::from),
            backups: protection(world, cluster),
            forked: cluster.forked.as_ref().map(|forked| ForkedView {
                cluster: forked.cluster,
                name: forked.name.clone(),
                snapshot: forked.snapshot,
                taken_at: forked.taken.to_string(),
            }),
            spec: without_default_tuning(crate::apply::secrets::hidden(cluster.spec.clone())),
            tuned: TunedView::all_of(&cluster.spec),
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
            limits: super::limits::LimitsView::of(world, cluster),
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
            paused: world.record.pause_of(cluster).is_some(),
            rpo: RpoView::new(world, cluster),
        }
    }
}

fn operation(cluster: &ClusterRecord) -> Option<OperationId> {
    match cluster.lifecycle {
        Lifecycle::Deleting { operation } => Some(operation),
        Lifecycle::Deleted(deleted) => deleted.operation,
        Lifecycle::Active => (cluster.restart.as_ref().map(|restart| restart.operation))
            .or(cluster.planned.by_hand.running.values().next().map(|task| task.operation))
            .or(cluster.switchover.as_ref().map(|switchover| switchover.operation))
            .or(cluster.forced.last().filter(|forced| !forced.ended).map(|forced| forced.operation))
            .or(cluster.moving.map(|moving| moving.operation))
            .or(cluster.updating)
            .or(cluster.creating),
    }
}
