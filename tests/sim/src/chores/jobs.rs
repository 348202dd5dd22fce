//! Models the jobs of the chores. A job answers at once, or it proposes one command.

use super::requests::{Requests, change_of};
use pgstead_core::chores::{Answer, Failure, FailureKind, Job};
use pgstead_core::{Autoscaler, Facts, NoticeTimes, Observed, Rebalancer};
use pgstead_types::record::{ClusterRecord, Command, Record};
use pgstead_types::{ClusterId, OperationId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Rebalancing leaves a cluster alone for most of a day after each move or switchover. It plans as if that had passed.
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The state that the daemon keeps for a chore's jobs.
#[derive(Default)]
pub struct Model {
    autoscaler: Autoscaler,
}

pub enum Work {
    Answer(Answer),
    /// The answer counts if the record takes the command.
    Propose(Command, Answer),
}

impl Requests<'_> {
    /// Begins a job of the controller on node `n`.
    pub(super) fn model_job(&mut self, n: usize, model: &mut Model, job: &Job) -> Result<Work, Failure> {
        let (record, observed, policy) = (self.record, self.observed, &{ self.world.policy });
        let answer = |answer| Ok(Work::Answer(answer));
        let command = match job.clone() {
            Job::Propose(command) => Ok(command),
            Job::Change { cluster, revision, change } => {
                Ok(change_of(held(record, cluster, revision)?, observed.wall, change))
            }
            // The simulated leaders have no unlogged tables and no long transactions.
            Job::ChangeIfHarmless { cluster, revision, change, .. } => {
                Ok(change_of(held(record, cluster, Some(revision))?, observed.wall, change))
            }
            Job::HandOver { cluster, revision, targets } => self.hand_over(held(record, cluster, revision)?, &targets),
            Job::Move { cluster, revision, member, to } => {
                let command =
                    self.begin_move(held(record, cluster, Some(revision))?, member, to).map_err(impossible)?;
                return Ok(Work::Propose(command, Answer::Moving(OperationId::from_u128(self.world.operation))));
            }
            Job::AddExtra { cluster, revision, early_for, to } => {
                self.add_extra(held(record, cluster, Some(revision))?, early_for, to)
            }
            Job::Fork { cluster, member, name, purpose } => {
                self.fork_for(held(record, cluster, None)?, member, name, purpose)
            }
            Job::CheckFork { .. } => return answer(Answer::Warnings(Vec::new())),
            Job::AskSource(_) => match &self.world.outside {
                Some(outside) => return answer(Answer::Source(outside.seen())),
                None => Err("the source is not simulated".into()),
            },
            Job::BeginDrill { .. } | Job::TakeNote { .. } => Err("repositories are not simulated".into()),
            Job::RunAutoscaler => {
                return answer(Answer::Scaling(model.autoscaler.decide(record, observed, observed.now, observed.wall)));
            }
            Job::PlanRebalancing(busy) => {
                let observed = &Observed { wall: observed.wall.plus(DAY), ..observed.clone() };
                let plan = Rebalancer { record, observed, policy }.plan(Some(&busy), &BTreeMap::new());
                return answer(Answer::Relief(plan.steps.first().copied()));
            }
            Job::Survey => {
                let agenda = self.world.controller_on(n).map(|controller| &controller.agenda);
                let findings = agenda.iter().flat_map(|agenda| agenda.findings().values()).flatten().cloned().collect();
                let facts = Facts::seen(observed, policy, observed.now);
                let reachable = record.nodes.keys().copied().filter(|node| facts.is_reachable(*node)).collect();
                return answer(Answer::Survey { findings, reachable, times: NoticeTimes::default() });
            }
            Job::Rest(_) => return answer(Answer::Done),
        };
        Ok(Work::Propose(command.map_err(impossible)?, Answer::Done))
    }
}

fn held(record: &Record, cluster: ClusterId, revision: Option<u64>) -> Result<&ClusterRecord, Failure> {
    let held = record.clusters.get(&cluster).ok_or_else(|| impossible("the cluster is gone".into()))?;
    match revision.is_none_or(|revision| revision == held.revision) {
        true => Ok(held),
        false => Err(Failure { kind: FailureKind::Stale, why: "the cluster has changed".into() }),
    }
}

fn impossible(why: String) -> Failure {
    Failure { kind: FailureKind::Impossible, why }
}
