//! Invariant: pgstead begins nothing of its own accord in a paused cluster. Its leader stays unless an operator changes it, and no chore
//! replaces, adds or moves a member unasked. A member on a host in maintenance is not replaced either.

use crate::world::World;
use pgstead_core::chores::{ChoreKind, Job};
use pgstead_types::autoscale::ScalingStep;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, Command, EpochReason, Leadership, MemberRecord, NodeService, Record,
};

/// Compares the cluster with `before`, its state in the last record that was checked.
pub fn check(world: &mut World, before: &ClusterRecord) -> Result<(), String> {
    let record = world.record.clone();
    let is_paused = |cluster: &ClusterRecord| cluster.planned.pause.is_some() || cluster.planned.paused_with_deployment;
    let Some(cluster) = record.clusters.get(&before.id).filter(|cluster| is_paused(cluster)) else {
        world.checks.kept_leader = None;
        return Ok(());
    };
    let scheduled = before.planned.scheduled.as_ref().map(|it| it.operation).filter(|_| is_paused(before));
    if cluster.switchover.as_ref().is_some_and(|it| Some(it.operation) == scheduled) {
        return Err("a scheduled switchover has begun during a pause".into());
    }
    if is_paused(before) && cluster.restart.as_ref().is_some_and(|it| Some(it.operation) == before.planned.restart) {
        return Err("a planned restart has begun during a pause".into());
    }
    let is_asked = cluster.switchover.is_some()
        || cluster.creating.is_some()
        || cluster.recovering().is_some()
        || cluster.seal.is_some()
        || cluster.lifecycle.is_deleting()
        || cluster.members.values().any(|member| record.is_locked_out(member.node))
        || matches!(cluster.leadership, Leadership::Electing { reason: EpochReason::Forced, .. });
    let (leader, kept) = (cluster.leadership.leader(), &mut world.checks.kept_leader);
    match *kept {
        _ if is_asked => *kept = None,
        None => *kept = leader.filter(|_| cluster.is_confirmed()),
        Some(kept) if leader.is_some_and(|leader| leader != kept) => {
            return Err(format!("epoch {} has replaced the leader {kept} during a pause", cluster.epoch));
        }
        Some(_) => {}
    }
    Ok(())
}

/// Judges a chore's proposal by the record from which it was made.
pub fn check_chore(record: &Record, chore: ChoreKind, job: &Job, command: &Command) -> Result<(), String> {
    let Command::ChangeCluster { cluster, change, .. } = command else { return Ok(()) };
    let Some(cluster) = record.clusters.get(cluster) else { return Ok(()) };
    let leaving = match *job {
        Job::Move { member, .. } | Job::AddExtra { early_for: Some(member), .. } => cluster.members.get(&member),
        Job::HandOver { .. } => cluster.leader(),
        _ => None,
    };
    let drain = leaving.filter(|_| chore == ChoreKind::Drains);
    let is_drained =
        |it: &MemberRecord| record.nodes[&it.node].service == NodeService::Draining || record.is_locked_out(it.node);
    if let Some(member) = drain.filter(|it| record.maintenance.lock_of(it.node).is_some() && !is_drained(it)) {
        return Err(format!("{} is replaced while its host is in maintenance", member.id));
    }
    let is_asked = match chore {
        // The other steps finish a change of size that has begun.
        ChoreKind::Autoscaling => !matches!(change, ClusterChange::Autoscale { step: ScalingStep::Resize { .. } }),
        // The note only gives the reason for a step that has begun.
        ChoreKind::Rebalancing => matches!(change, ClusterChange::NoteRebalanced { .. }),
        ChoreKind::Drains => drain.is_some_and(is_drained),
        ChoreKind::HomeRegions => {
            cluster.updating.is_some() || cluster.leader().is_some_and(|it| cluster.never_leads(it.id))
        }
        // An extra standby is missing only after an operator's change. A pause holds the removal of a lost one.
        ChoreKind::ExtraStandbys
        | ChoreKind::RecordFormat
        | ChoreKind::CertificateStages
        | ChoreKind::Rollbacks
        | ChoreKind::MinorUpgrades
        | ChoreKind::UpgradeForks
        | ChoreKind::Promotions
        | ChoreKind::Drills
        | ChoreKind::Notices
        | ChoreKind::Patience
        | ChoreKind::Pauses
        | ChoreKind::Maintenance
        | ChoreKind::CaSchedule
        | ChoreKind::FormerSources
        | ChoreKind::Links
        | ChoreKind::LockOuts
        | ChoreKind::NodeKeys
        | ChoreKind::TableRecoveries => true,
    };
    match record.pause_of(cluster) {
        Some(_) if !is_asked => Err(format!("the chore {chore:?} changes {} during a pause", cluster.spec.name)),
        _ => Ok(()),
    }
}
