//! Plans rebalancing, for an operator or for the chore, and checks that its switchovers do no harm.

use super::node_backend::NodeBackend;
use crate::tasks;
use pgstead_api::backend::Rejected;
use pgstead_core::{BusyNodes, Rebalancer};
use pgstead_types::rebalance::{RebalancePlan, RebalanceStep, Relief};
use pgstead_types::record::ClusterRecord;
use pgstead_types::{ClusterId, Finding, MemberId, Severity};
use std::collections::BTreeMap;

/// How often a plan is made, if leaders turn out to have unlogged rows or long transactions.
const PLANS_MAX: usize = 4;

impl NodeBackend {
    /// Only a leader's Postgres knows its unlogged rows. So each planned switchover is checked there, and its cluster is skipped if it fails.
    pub(crate) async fn planned_rebalance(&self, automatic: Option<&BusyNodes>) -> Result<RebalancePlan, Rejected> {
        self.await_first_reports().await;
        let (mut plan, mut skipped) = (RebalancePlan::default(), BTreeMap::new());
        for _ in 0..PLANS_MAX {
            let (record, observed, policy) = (self.consensus.record(), self.observed_now()?, self.policy);
            let (busy, known) = (automatic.cloned(), skipped.clone());
            let planning = move || {
                Rebalancer { record: &record, observed: &observed, policy: &policy }.plan(busy.as_ref(), &known)
            };
            plan =
                tasks::spawn_blocking(planning).await.map_err(|error| Rejected::Internal { why: error.to_string() })?;
            let checks: Vec<_> = plan.steps.iter().map(|step| self.harm_of(*step)).collect();
            let harms = futures::future::join_all(checks).await;
            let Some(first) = harms.iter().position(Option::is_some) else { break };
            // The later steps may count on the room that this one would have made.
            plan.steps.truncate(first);
            skipped.extend(harms.into_iter().flatten());
        }
        Ok(plan)
    }

    async fn harm_of(&self, step: RebalanceStep) -> Option<(ClusterId, String)> {
        let Relief::SwitchOver(to) = step.action else { return None };
        let checked = async { self.check_harmless(&self.cluster(step.cluster)?, to).await };
        checked.await.err().map(|why| (step.cluster, why.to_string()))
    }

    /// Refuses a switchover that an operator would be warned of, or that would empty unlogged tables.
    pub(crate) async fn check_harmless(&self, cluster: &ClusterRecord, to: MemberId) -> Result<(), Rejected> {
        let findings = self.checked_switchover(cluster.id, Some(to)).await?.findings;
        let is_obstacle =
            |finding: &&Finding| finding.severity >= Severity::Warning || finding.code.is_about_unlogged_rows();
        let Some(obstacle) = findings.iter().find(is_obstacle) else { return Ok(()) };
        let (name, target) = (&cluster.spec.name, cluster.members.get(&to).map_or("?", |member| member.name.as_str()));
        let why =
            format!("{}. To decide yourself, run `pgstead cluster switchover {name} --to {target}`", obstacle.message);
        Err(Rejected::Conflict { why })
    }
}
