//! Carries out the steps of minor upgrades, with one task for each cluster. A new controller continues from the record.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::forking::Becomes;
use crate::admin_requests::minor_upgrade::hosts::Question;
use crate::admin_requests::node_backend::{NodeBackend, node_of};
use async_trait::async_trait;
use pgstead_api::backend::{ForkAsked, ForkOf, Rejected};
use pgstead_core::{MinorStep, Observed, decide_minor, minor_findings};
use pgstead_types::record::minor_version::{MinorChange, MinorUpgrade};
use pgstead_types::record::{self, ClusterChange, ClusterRecord, Record};
use pgstead_types::{ClusterId, Finding, MemberId, OperationId};
use std::time::Duration;
use uuid::Uuid;

const CHECK_EVERY: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct MinorSteps;

#[async_trait]
impl Chore for MinorSteps {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    fn subjects(record: &Record) -> Vec<Uuid> {
        record.clusters_with_chore(record::Chore::MinorUpgrade).map(|cluster| cluster.id.as_uuid()).collect()
    }

    fn findings(_: &NodeBackend, record: &Record, _: &Observed) -> Vec<Finding> {
        minor_findings(record).collect()
    }

    async fn step(&mut self, node: &NodeBackend, id: Uuid) -> Option<Next> {
        let record = node.consensus.record();
        let cluster = record.clusters.get(&ClusterId::from_uuid(id))?;
        let step = decide_minor(&record, cluster, &node.controller.view()?.observed, &node.policy);
        if let Some(step) = step {
            take_step(node, cluster, step).await;
        }
        Some(Next::after(CHECK_EVERY))
    }
}

async fn take_step(node: &NodeBackend, cluster: &ClusterRecord, step: MinorStep) {
    let upgrade = cluster.planned.minor.running();
    let done = match (step, upgrade) {
        (MinorStep::DeleteFork, _) => {
            let operation = OperationId::from_uuid(Uuid::now_v7());
            node.change(cluster.id, Some(cluster.revision), ClusterChange::RequestDelete { operation }).await
        }
        (MinorStep::Change(id, minor), _) => node.change(id, None, ClusterChange::MinorVersion { minor }).await,
        (MinorStep::Fork(member), Some(upgrade)) => fork_for_minor(node, cluster.id, upgrade, member).await,
        (MinorStep::Check(member), Some(upgrade)) => check_minor(node, cluster.id, upgrade, member).await,
        (MinorStep::Fork(_) | MinorStep::Check(_), None) => Ok(()),
    };
    let Err(why) = done else { return };
    tracing::warn!(cluster = %cluster.spec.name, %why, "a step of a minor upgrade has failed");
    let is_final = matches!(
        why,
        Rejected::Refused(_) | Rejected::Conflict { .. } | Rejected::Invalid { .. } | Rejected::NotFound { .. }
    );
    if let Some(MinorUpgrade { operation, to, .. }) = upgrade.filter(|_| is_final) {
        let failure = Some(format!("no member was restarted with Postgres {to}: {why}"));
        let minor = MinorChange::End { operation: *operation, failure };
        // If the cluster has changed meanwhile, the step is decided again.
        let _ = node.change(cluster.id, Some(cluster.revision), ClusterChange::MinorVersion { minor }).await;
    }
}

async fn fork_for_minor(
    node: &NodeBackend,
    cluster: ClusterId,
    upgrade: &MinorUpgrade,
    member: MemberId,
) -> Result<(), Rejected> {
    let fork = ForkAsked {
        id: Some(upgrade.fork),
        name: upgrade.fork_name.clone(),
        members: 1,
        of: ForkOf::Member(member),
        keeps_passwords: false,
        renumbered: false,
        at: None,
    };
    node.make_fork(cluster, fork, Becomes::Itself).await.map(drop)
}

async fn check_minor(
    node: &NodeBackend,
    cluster: ClusterId,
    upgrade: &MinorUpgrade,
    member: MemberId,
) -> Result<(), Rejected> {
    let host = node_of(&node.cluster(upgrade.fork)?, member)?;
    let mut warnings: Vec<String> = node.ask_host(host, Question::Check(member)).await?;
    warnings.extend_from_slice(&upgrade.warnings);
    let minor = MinorChange::Rehearsed { operation: upgrade.operation, warnings };
    node.change(cluster, None, ClusterChange::MinorVersion { minor }).await
}
