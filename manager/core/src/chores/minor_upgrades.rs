//! Carries out the steps of one cluster's minor upgrade. A new controller continues from the record.

use super::job::{Answer, FailureKind, ForkPurpose, Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::situations::minor_upgrade::{MinorStep, decide_minor};
use pgstead_types::ClusterId;
use pgstead_types::record::ClusterChange;
use pgstead_types::record::minor_version::{MinorChange, MinorUpgrade};
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_millis(200);

pub struct MinorSteps {
    cluster: ClusterId,
    /// The cluster's revision and its upgrade when the running step was decided. `None` after the step has failed.
    decided_on: Option<(u64, Option<MinorUpgrade>)>,
}

impl MinorSteps {
    pub fn of(cluster: ClusterId) -> Self {
        Self { cluster, decided_on: None }
    }
}

impl Decider for MinorSteps {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        let (cluster, held) = (self.cluster, seen.record.clusters.get(&self.cluster)?);
        let upgrade = held.planned.minor.running();
        let job = decide_minor(seen.record, held, seen.observed, seen.policy).and_then(|step| match step {
            MinorStep::DeleteFork => {
                let change = ClusterChange::RequestDelete { operation: (seen.new_operation)() };
                Some(Job::Change { cluster, revision: Some(held.revision), change })
            }
            MinorStep::Change(id, minor) => Some(change(id, None, minor)),
            MinorStep::Fork(member) => {
                let (name, purpose) = (upgrade?.fork_name.clone(), ForkPurpose::MinorRehearsal { id: upgrade?.fork });
                Some(Job::Fork { cluster, member, name, purpose })
            }
            MinorStep::Check(member) => Some(Job::CheckFork { fork: upgrade?.fork, member }),
        });
        self.decided_on = job.as_ref().map(|_| (held.revision, upgrade.cloned()));
        Some(Round::every(CHECK_EVERY).with(job))
    }

    fn on_outcome(&mut self, seen: Seen<'_>, _: Job, outcome: Outcome, round: &mut Round) {
        match outcome {
            Ok(Answer::Warnings(mut warnings)) => {
                let Some((_, Some(upgrade))) = &self.decided_on else { return };
                warnings.extend_from_slice(&upgrade.warnings);
                let minor = MinorChange::Rehearsed { operation: upgrade.operation, warnings };
                round.push(change(self.cluster, None, minor));
            }
            Ok(_) => {}
            Err(why) => {
                let Some((revision, upgrade)) = self.decided_on.take() else { return };
                let name = seen.name_of(self.cluster);
                round.note(Level::Warn, format!("a step of a minor upgrade has failed cluster={name} why={why}"));
                let is_final = why.is_refusal() || why.kind == FailureKind::Impossible;
                if let Some(MinorUpgrade { operation, to, .. }) = upgrade.filter(|_| is_final) {
                    let failure = Some(format!("no member was restarted with Postgres {to}: {why}"));
                    // If the cluster has changed meanwhile, the step is decided again.
                    round.push(change(self.cluster, Some(revision), MinorChange::End { operation, failure }));
                }
            }
        }
    }
}

fn change(cluster: ClusterId, revision: Option<u64>, minor: MinorChange) -> Job {
    Job::Change { cluster, revision, change: ClusterChange::MinorVersion { minor } }
}
