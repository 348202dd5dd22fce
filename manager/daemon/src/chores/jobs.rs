//! Runs the jobs that the chores' decisions ask for. Most of them are requests that an operator can make too.

use crate::admin_requests::forking::Becomes;
use crate::admin_requests::leader_changes::AskedBy;
use crate::admin_requests::move_members::new_members;
use crate::admin_requests::node_backend::{NodeBackend, internal};
use crate::tasks;
use futures::future::BoxFuture;
use pgstead_api::Backend;
use pgstead_api::backend::{ForkAsked, ForkOf, Rejected, SwitchoverAsked};
use pgstead_api::backups::{BackupService, RestoreBody, RestorePurpose};
use pgstead_api::view::{World, all_findings};
use pgstead_core::chores::{Answer, ChoreKind, Failure, FailureKind, ForkPurpose, Job, Outcome};
use pgstead_core::{NoticeTimes, PlacementRequest, ScalingRound, place};
use pgstead_types::backups::BackupNote;
use pgstead_types::record::{ClusterChange, ClusterRecord, ExtraStep, Restored, SAFEGUARDS};
use pgstead_types::{ClusterId, MemberId, NodeId, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time limit for the entries about events and formats.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);

pub fn run(node: &NodeBackend, kind: ChoreKind, job: Job) -> BoxFuture<'_, Outcome> {
    Box::pin(async move { answer(node, kind, job).await.map_err(failure_of) })
}

async fn answer(node: &NodeBackend, kind: ChoreKind, job: Job) -> Result<Answer, Rejected> {
    match job {
        // These entries need no room, and their decisions have checked the format. A refusal means that they are not needed any more.
        Job::Propose(command) if matches!(kind, ChoreKind::Notices | ChoreKind::RecordFormat) => {
            let _ = node.consensus.propose(command, PROPOSE_TIMEOUT).await.map_err(internal)?;
        }
        Job::Propose(command) => _ = node.propose(command).await?,
        Job::Change { cluster, revision, change } => node.change(cluster, revision, change).await?,
        Job::ChangeIfHarmless { cluster, revision, to, change } => {
            node.check_harmless(&node.cluster(cluster)?, to).await?;
            node.change(cluster, Some(revision), change).await?;
        }
        Job::HandOver { cluster, revision, targets } => hand_over(node, cluster, revision, targets).await?,
        Job::Move { cluster, revision, member, to } => {
            return Ok(Answer::Moving(node.begin_move(cluster, member, to, Some(revision)).await?.operation));
        }
        Job::AddExtra { cluster, revision, early_for, to } => {
            add_extra(node, &node.cluster(cluster)?, revision, early_for, to).await?;
        }
        Job::Fork { cluster, member, name, purpose } => fork(node, cluster, member, name, purpose).await?,
        Job::CheckFork { fork, member } => return node.check_rehearsal(fork, member).await.map(Answer::Warnings),
        Job::AskSource(cluster) => return Ok(Answer::Source(node.observe_source(&cluster).await)),
        Job::BeginDrill { cluster, repository } => {
            let asked =
                RestoreBody { purpose: RestorePurpose::Drill, repository: Some(repository), ..RestoreBody::default() };
            node.begin_restore(&cluster.to_string(), None, asked, None).await?;
        }
        Job::TakeNote { cluster, note } => take_note(node, cluster, note).await?,
        Job::RunAutoscaler => return run_autoscaler(node).await.map(Answer::Scaling),
        Job::PlanRebalancing(busy) => {
            return Ok(Answer::Relief(node.planned_rebalance(Some(&busy)).await?.steps.first().copied()));
        }
        Job::Survey => return survey(node).await.ok_or(Rejected::NotController),
        Job::Rest(Duration::ZERO) => tokio::task::coop::consume_budget().await,
        Job::Rest(time) => tokio::time::sleep(time).await,
    }
    Ok(Answer::Done)
}

fn failure_of(rejected: Rejected) -> Failure {
    let kind = match rejected {
        Rejected::Refused(refusal) => return refusal.into(),
        Rejected::Conflict { .. } | Rejected::Invalid { .. } | Rejected::NotFound { .. } => FailureKind::Impossible,
        Rejected::NotController => FailureKind::Interrupted,
        _ => FailureKind::Other,
    };
    Failure { kind, why: rejected.to_string() }
}

/// If every target is refused, it returns the last refusal.
async fn hand_over(
    node: &NodeBackend,
    cluster: ClusterId,
    revision: Option<u64>,
    targets: Vec<MemberId>,
) -> Result<(), Rejected> {
    let mut refused = internal("the switchover has no target");
    for to in targets {
        let asked = SwitchoverAsked { to: Some(to), when: None, overrule: false };
        match node.begin_switchover(cluster, asked, AskedBy::Drain, revision).await {
            Ok(_) => return Ok(()),
            Err(why) => refused = why,
        }
    }
    Err(refused)
}

async fn add_extra(
    node: &NodeBackend,
    cluster: &ClusterRecord,
    revision: u64,
    early_for: Option<MemberId>,
    to: Option<NodeId>,
) -> Result<(), Rejected> {
    let request = match early_for {
        Some(member) => PlacementRequest::EarlyCopy { cluster, member },
        None => PlacementRequest::Extra { cluster },
    };
    let nodes = match to {
        Some(to) => vec![to],
        None => {
            let placed = place(&node.consensus.record(), &node.facts()?, &cluster.spec, request).nodes();
            placed.map_err(|error| Rejected::Conflict { why: error.to_string() })?.0
        }
    };
    for added in new_members(cluster, nodes) {
        let step = ExtraStep::Add { added, early_for };
        node.change(cluster.id, Some(revision), ClusterChange::Extra { step }).await?;
    }
    Ok(())
}

async fn fork(
    node: &NodeBackend,
    cluster: ClusterId,
    member: MemberId,
    name: String,
    purpose: ForkPurpose,
) -> Result<(), Rejected> {
    let (id, members, becomes) = match purpose {
        ForkPurpose::MinorRehearsal { id } => (Some(id), 1, Becomes::Itself),
        ForkPurpose::MajorRehearsal { operation } => (None, 1, Becomes::Rehearsal { operation }),
        ForkPurpose::MajorUpgrade { operation, major, members } => {
            (None, members, Becomes::Upgraded { operation, major })
        }
    };
    let (of, keeps_passwords) = (ForkOf::Member(member), matches!(purpose, ForkPurpose::MajorUpgrade { .. }));
    let asked = ForkAsked { id, name, members, of, keeps_passwords, renumbered: false, at: None };
    node.make_fork(cluster, asked, becomes).await.map(drop)
}

async fn take_note(node: &NodeBackend, id: ClusterId, note: BackupNote) -> Result<(), Rejected> {
    let record = node.consensus.record();
    if let BackupNote::OlderBackup { why, older } = &note
        && let Some(cluster) = record.clusters.get(&id)
        && let Some(restored) = cluster.restoring()
    {
        let restored = Restored { size: older.size, wal: older.wal, ..restored.clone() };
        let nodes = cluster.members.values().map(|member| member.node);
        let checked = node
            .check_format(SAFEGUARDS, "going on from an older backup")
            .and_then(|()| node.check_room(&record, &cluster.spec, nodes, &restored));
        if let Err(Rejected::Conflict { why: refusal }) = checked {
            let why = format!("{why}, and {refusal}; or restore again with --from-backup {}", older.backup);
            return Err(Rejected::Conflict { why });
        }
    }
    node.record_note(id, note).await;
    Ok(())
}

/// A round over thousands of clusters must not hold up the tasks that renew leases, so it gets a thread.
async fn run_autoscaler(node: &NodeBackend) -> Result<ScalingRound, Rejected> {
    let (record, shared) = (node.consensus.record(), node.autoscaler.clone());
    let view = node.controller.view().ok_or(Rejected::NotController)?;
    let round = tasks::spawn_blocking(move || {
        let mut round = ScalingRound::default();
        shared.send_modify(|scaler| round = scaler.decide(&record, &view.observed, Tick::now(), WallTime::now()));
        round
    });
    Ok(round.await.unwrap_or_default())
}

async fn survey(backend: &NodeBackend) -> Option<Answer> {
    let raft = backend.raft();
    // Of the members' reports, `all_findings` reads only the findings.
    let observations = backend.observe(|member| !member.findings.is_empty()).await?;
    let (record, me) = (backend.record(), backend.node());
    let world =
        World { record: &record, observed: Some(&observations), answering: me, controller: Some(me), raft: &raft };
    let edges: BTreeMap<_, _> =
        record.network.edges.keys().filter_map(|id| Some((*id, backend.network().observe_edge(*id)?))).collect();
    let reachable = observations.nodes.iter().filter(|(_, seen)| seen.reachable).map(|(node, _)| *node).collect();
    Some(Answer::Survey { findings: all_findings(&world, &edges), reachable, times: notice_times() })
}

fn notice_times() -> NoticeTimes {
    let seconds = Duration::from_secs;
    match std::env::var_os("PGSTEAD_TEST_SHORT_WAITS") {
        None => NoticeTimes::default(),
        Some(_) => NoticeTimes { raise: seconds(2), clear: seconds(2), node_back: seconds(1) },
    }
}
