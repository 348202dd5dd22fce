//! Operations as the API shows them. They come from the record alone, so any node has them.

use super::world::member_name;
use super::{ClusterRef, World};
use crate::schema::ToSchema;
use pgstead_types::OperationId;
use pgstead_types::record::{
    ClusterRecord, Leadership, MemberAction, MemberRecord, MemberStage, OperationKind, OperationRecord, OperationState,
    Record, RecoveryStage, Standing, TableRecovery,
};
use serde::{Deserialize, Serialize};

/// A long-running operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationView {
    #[schema(value_type = String, format = "uuid")]
    pub id: OperationId,
    /// `create_cluster`, `promote_cluster`, `delete_cluster`, `undelete_cluster`, `restart_cluster`, `update_cluster`, `switchover`,
    /// `forced_failover`, `move_member`, `upgrade_cluster` or `roll_back_cluster`.
    #[schema(value_type = String, example = "create_cluster")]
    pub kind: OperationKind,
    /// Present if it acts on one member. The kind of a rebuild is `move_member`, and that of the others is `restart_cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, pattern = "^(restart|stop|start|rebuild|checksums)$")]
    pub member_action: Option<MemberAction>,
    /// It is a table recovery. Its kind is `update_cluster`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovers_tables: bool,
    /// Kept even after the cluster is removed.
    pub cluster: ClusterRef,
    pub started_at: String,
    pub state: OperationStateView,
    pub ended_at: Option<String>,
    /// Why it failed.
    pub failure: Option<String>,
    /// An operator has cancelled it. Its state is then `failed`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelled: bool,
    /// The current step, while the operation runs.
    pub progress: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationStateView {
    Running,
    Succeeded,
    Failed,
}

impl OperationView {
    pub fn new(record: &Record, operation: &OperationRecord) -> Self {
        let (state, ended_at, failure) = match &operation.state {
            OperationState::Running => (OperationStateView::Running, None, None),
            OperationState::Succeeded { at } => (OperationStateView::Succeeded, Some(at.to_string()), None),
            OperationState::Failed { at, why } => (OperationStateView::Failed, Some(at.to_string()), Some(why.clone())),
        };
        let running = state == OperationStateView::Running;
        // Released clients cannot parse a list of operations with an unknown kind in it.
        let (kind, member_action) = match operation.kind {
            OperationKind::Member(MemberAction::Rebuild) => (OperationKind::MoveMember, Some(MemberAction::Rebuild)),
            OperationKind::Member(action) => (OperationKind::RestartCluster, Some(action)),
            OperationKind::RecoverTables => (OperationKind::UpdateCluster, None),
            kind => (kind, None),
        };
        Self {
            id: operation.id,
            kind,
            member_action,
            recovers_tables: operation.kind == OperationKind::RecoverTables,
            cluster: ClusterRef { id: operation.cluster, name: operation.cluster_name.clone() },
            started_at: operation.started_at.to_string(),
            state,
            ended_at,
            failure,
            cancelled: operation.state.is_cancelled(),
            progress: record.clusters.get(&operation.cluster).filter(|_| running).map(|cluster| match operation.kind {
                OperationKind::RollBackCluster => describe_rollback(record, operation.id),
                OperationKind::UpgradeCluster => {
                    let upgrade = record.upgrades.get(&operation.id);
                    upgrade.and_then(|upgrade| super::upgrades::describe_upgrade(record, upgrade)).unwrap_or_default()
                }
                OperationKind::MoveMember => describe_move(cluster, operation.id),
                OperationKind::Member(_) => describe_by_hand(cluster, operation.id),
                OperationKind::RecoverTables => match cluster.running_recovery() {
                    Some(TableRecovery { stage: RecoveryStage::Committing { .. }, .. }) => "committing".to_string(),
                    Some(_) => "using a temporary copy".to_string(),
                    None => "it is over".to_string(),
                },
                kind => describe_progress(kind, cluster),
            }),
        }
    }

    /// The kind as the record has it.
    pub fn exact_kind(&self) -> OperationKind {
        let kind = if self.recovers_tables { OperationKind::RecoverTables } else { self.kind };
        self.member_action.map_or(kind, OperationKind::Member)
    }

    pub fn ended(&self) -> bool {
        self.state != OperationStateView::Running
    }
}

fn moving(cluster: &ClusterRecord) -> Vec<String> {
    let text = |member: &MemberRecord| match member.standing {
        Standing::Settled => None,
        Standing::Joining => Some(format!("{} is joining", member.name)),
        Standing::Leaving => Some(format!("{} is leaving", member.name)),
    };
    cluster.members.values().filter_map(text).collect()
}

fn describe_rollback(record: &Record, operation: OperationId) -> String {
    let is_it = |held: &&ClusterRecord| held.takes_place.as_ref().is_some_and(|place| place.operation == operation);
    let Some(taker) = record.clusters.values().find(is_it) else { return "it is over".to_string() };
    let of = taker.takes_place.as_ref().and_then(|place| record.clusters.get(&place.of));
    let name = &taker.spec.name;
    match of {
        Some(of) if of.aside.is_some_and(|aside| aside.to == taker.id) => {
            format!("{} is disconnecting its clients, and {name} is taking its place", of.spec.name)
        }
        _ if taker.creating.is_some() => {
            format!("{name} is being made: {}", describe_progress(OperationKind::CreateCluster, taker))
        }
        _ => format!("waiting for {name} to match its spec"),
    }
}

fn describe_by_hand(cluster: &ClusterRecord, operation: OperationId) -> String {
    let mut running =
        cluster.planned.by_hand.running.keys().filter_map(|id| Some((*id, cluster.member_operation(*id)?)));
    let Some((member, task)) = running.find(|(_, task)| task.operation == operation) else {
        return "it is over".to_string();
    };
    let name = member_name(cluster, member);
    match (task.stage, task.action) {
        (MemberStage::Waiting, _) if cluster.switchover.is_some() || !cluster.is_confirmed() => {
            describe_progress(OperationKind::Switchover, cluster)
        }
        (MemberStage::Waiting, _) => format!("waiting until the cluster can spare {name}"),
        (MemberStage::Held { .. }, MemberAction::Checksums) => format!("{name} is down while its pages get checksums"),
        (MemberStage::Held { .. }, _) => format!("{name} stops, and its volume is deleted"),
        (MemberStage::Begun, MemberAction::Stop) => format!("{name} is stopping"),
        (MemberStage::Begun, MemberAction::Rebuild) => format!("{name} is being copied"),
        (MemberStage::Begun, MemberAction::Restart | MemberAction::Start | MemberAction::Checksums) => {
            format!("waiting for {name} to start and catch up")
        }
    }
}

fn describe_move(cluster: &ClusterRecord, operation: OperationId) -> String {
    let Some(moving) = cluster.moves().find(|moving| moving.operation == operation) else {
        return "it is over".to_string();
    };
    let (new, old) = (member_name(cluster, moving.to), member_name(cluster, moving.member));
    match cluster.is_leaving(moving.member) {
        true => format!("{new} counts, and {old} is leaving"),
        false if !cluster.members.contains_key(&moving.member) => {
            format!("{new} counts, and the old volume is being removed")
        }
        false => format!("waiting for {new} to count as a standby before {old} leaves"),
    }
}

/// Describes the step that a change of the spec is waiting for. `None` while the cluster has no confirmed leader.
fn describe_update(cluster: &ClusterRecord) -> Option<String> {
    let config = cluster.config().filter(|_| cluster.is_confirmed())?;
    let (now, asked) = (config.sync_set.needed, cluster.spec.needed());
    Some(match (&config.target, moving(cluster).as_slice()) {
        (_, []) if cluster.members_surplus() > 0 => format!(
            "choosing the members that leave: the cluster has {}, and the spec asks for {}",
            cluster.full_members().count(),
            cluster.spec.members
        ),
        (_, names @ [_, ..]) => format!("waiting for the change of members: {}", names.join(", ")),
        (Some(target), []) => format!(
            "the sync set is being changed: {} of {} are to acknowledge",
            target.set.needed,
            target.set.members.len()
        ),
        (None, []) if now < asked => {
            format!("waiting for standbys to catch up: sync_replicas is to be {asked}, and is {now} until then")
        }
        (None, []) => "waiting for the members to apply the change".to_string(),
    })
}

fn describe_progress(kind: OperationKind, cluster: &ClusterRecord) -> String {
    let leading = || match &cluster.leadership {
        Leadership::Electing { .. } => format!("electing a leader in epoch {}", cluster.epoch),
        Leadership::Chosen { leader } => format!("{} is to be promoted", member_name(cluster, *leader)),
        Leadership::Promoted { leader } => {
            format!("{} is promoted; waiting for its standbys to stream from it", member_name(cluster, *leader))
        }
        Leadership::Following { head } if cluster.begins() => {
            format!("{} copies the source", member_name(cluster, *head))
        }
        Leadership::Following { head } => format!("{} follows the source", member_name(cluster, *head)),
        Leadership::Sealed { .. } => "the cluster is sealed".to_string(),
        Leadership::Asleep { .. } => "the cluster is asleep".to_string(),
        Leadership::Confirmed { leader } => format!("{} leads", member_name(cluster, *leader)),
    };
    match (kind, &cluster.switchover, &cluster.restart) {
        (OperationKind::CreateCluster, ..) => leading(),
        (OperationKind::DeleteCluster, ..) => {
            let left = cluster.members.len() + cluster.departed.len();
            format!("{left} of {} members still have a volume", usize::from(cluster.spec.members).max(left))
        }
        (OperationKind::UpdateCluster, None, None) => describe_update(cluster).unwrap_or_else(leading),
        (_, Some(switchover), _) => {
            let (from, to) = (member_name(cluster, switchover.from), member_name(cluster, switchover.to));
            let to = cluster.demoted_to().unwrap_or(&to);
            match (&cluster.leadership, switchover.draining) {
                (Leadership::Confirmed { leader }, false) if *leader == switchover.from => {
                    format!("{from} writes a checkpoint and waits for open transactions before it hands over to {to}")
                }
                (Leadership::Confirmed { leader }, true) if *leader == switchover.from => {
                    format!("{from} is stopping cleanly to hand over to {to}")
                }
                _ => leading(),
            }
        }
        (_, None, Some(restart)) => {
            let all = cluster.members.len();
            let done = all.saturating_sub(restart.remaining.len());
            match restart.current {
                Some(member) => format!("{done} of {all} members restarted, now {}", member_name(cluster, member)),
                None => format!("{done} of {all} members restarted"),
            }
        }
        (OperationKind::Switchover, None, None) if cluster.planned.scheduled.is_some() => {
            let begins = cluster.planned.scheduled.as_ref().map(|scheduled| scheduled.not_before.to_string());
            format!("scheduled for {}", begins.unwrap_or_default())
        }
        (_, None, None) => leading(),
    }
}

impl World<'_> {
    pub fn operation(&self, operation: &OperationRecord) -> OperationView {
        OperationView::new(self.record, operation)
    }
}
