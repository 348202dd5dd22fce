//! Carries out the steps of minor upgrades on the controller. A new controller continues from the record.

use super::hosts::Question;
use crate::admin_requests::forking::Becomes;
use crate::admin_requests::node_backend::{NodeBackend, node_of};
use crate::tasks;
use pgstead_api::backend::{ForkAsked, ForkOf, Rejected};
use pgstead_core::{MinorStep, decide_minor};
use pgstead_types::record::minor_version::{MinorChange, MinorUpgrade};
use pgstead_types::record::{Chore, ClusterChange, ClusterRecord, Record};
use pgstead_types::{ClusterId, MemberId, OperationId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use uuid::Uuid;

const CHECK_EVERY: Duration = Duration::from_millis(200);

fn has_work(record: &Record) -> bool {
    record.has_chore(Chore::MinorUpgrade)
}

impl NodeBackend {
    pub async fn run_minor_upgrades(self, mut stop: watch::Receiver<bool>) {
        let (mut watched, mut busy) = (self.consensus.watch_record(), BTreeMap::<ClusterId, JoinHandle<()>>::new());
        loop {
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = watched.wait_until(|record| has_work(record)) => if changed.is_err() { return },
            }
            tokio::time::sleep(CHECK_EVERY).await;
            busy.retain(|_, step| !step.is_finished());
            let (record, Some(view)) = (self.consensus.record(), self.controller.view()) else { continue };
            for cluster in record.clusters_with_chore(Chore::MinorUpgrade) {
                let Some(step) = decide_minor(&record, cluster, &view.observed, &self.policy) else { continue };
                // A fork may be a long copy, which must not hold up other clusters.
                busy.entry(cluster.id)
                    .or_insert_with(|| tasks::spawn(self.clone().take_minor_step(cluster.clone(), step)));
            }
        }
    }

    async fn take_minor_step(self, cluster: ClusterRecord, step: MinorStep) {
        let upgrade = cluster.planned.minor.running();
        let done = match (step, upgrade) {
            (MinorStep::DeleteFork, _) => {
                let operation = OperationId::from_uuid(Uuid::now_v7());
                self.change(cluster.id, Some(cluster.revision), ClusterChange::RequestDelete { operation }).await
            }
            (MinorStep::Change(id, minor), _) => self.change(id, None, ClusterChange::MinorVersion { minor }).await,
            (MinorStep::Fork(member), Some(upgrade)) => self.fork_for_minor(cluster.id, upgrade, member).await,
            (MinorStep::Check(member), Some(upgrade)) => self.check_minor(cluster.id, upgrade, member).await,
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
            let _ = self.change(cluster.id, Some(cluster.revision), ClusterChange::MinorVersion { minor }).await;
        }
    }

    async fn fork_for_minor(
        &self,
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
        self.make_fork(cluster, fork, Becomes::Itself).await.map(drop)
    }

    async fn check_minor(&self, cluster: ClusterId, upgrade: &MinorUpgrade, member: MemberId) -> Result<(), Rejected> {
        let node = node_of(&self.cluster(upgrade.fork)?, member)?;
        let mut warnings: Vec<String> = self.ask_host(node, Question::Check(member)).await?;
        warnings.extend_from_slice(&upgrade.warnings);
        let minor = MinorChange::Rehearsed { operation: upgrade.operation, warnings };
        self.change(cluster, None, ClusterChange::MinorVersion { minor }).await
    }
}
