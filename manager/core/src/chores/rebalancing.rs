//! Takes one step of rebalancing at a time, for the clusters whose specs allow that.

use super::job::{Answer, Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::rebalance::{BusyNodes, Rebalancer};
use pgstead_types::OperationId;
use pgstead_types::rebalance::{RebalanceStep, Relief, ShareChange};
use pgstead_types::record::{ClusterChange, OperationState, Record};
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Rebalancing {
    busy: BusyNodes,
    last: Option<OperationId>,
    /// The record from before the running plan. A step applies only if its cluster has not changed since.
    planned_on: Option<Record>,
    /// The step whose job is running.
    step: Option<RebalanceStep>,
}

impl Decider for Rebalancing {
    fn decide(&mut self, Seen { record, observed, policy, .. }: Seen<'_>) -> Option<Round> {
        let is_due = Rebalancer { record, observed, policy }.sample(&mut self.busy);
        let last = self.last.and_then(|id| record.operations.get(&id));
        let plans = is_due && last.is_none_or(|last| last.state != OperationState::Running);
        self.planned_on = plans.then(|| record.clone());
        Some(Round::every(SAMPLE_INTERVAL).with(plans.then(|| Job::PlanRebalancing(self.busy.clone()))))
    }

    fn on_outcome(&mut self, seen: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round) {
        match (job, outcome) {
            (_, Ok(Answer::Relief(step))) => self.begin(seen, step, round),
            (_, Ok(Answer::Moving(operation)))
            | (Job::Change { change: ClusterChange::RequestSwitchover { operation, .. }, .. }, Ok(_)) => {
                self.explain(seen.record, operation, round);
            }
            (Job::Change { change: ClusterChange::NoteRebalanced { .. }, .. }, Err(why)) => {
                let operation = self.last.unwrap_or_default();
                let line =
                    format!("cannot record the reason for a step of rebalancing why={why} operation={operation}");
                round.note(Level::Warn, line);
            }
            (_, Err(why)) => round.note(Level::Warn, format!("cannot rebalance now why={why}")),
            (_, Ok(_)) => {}
        }
    }
}

impl Rebalancing {
    fn begin(&mut self, seen: Seen<'_>, step: Option<RebalanceStep>, round: &mut Round) {
        (self.last, self.step) = (None, step);
        let Some((before, step)) = self.planned_on.take().zip(step) else { return };
        let Some((cluster, revision)) = before.clusters.get(&step.cluster).map(|it| (it.id, it.revision)) else {
            return;
        };
        round.push(match step.action {
            Relief::Move(member) => Job::Move { cluster, revision, member, to: Some(step.to.node) },
            Relief::SwitchOver(to) => {
                let change = ClusterChange::RequestSwitchover { operation: (seen.new_operation)(), to };
                Job::Change { cluster, revision: Some(revision), change }
            }
        });
    }

    fn explain(&mut self, record: &Record, operation: OperationId, round: &mut Round) {
        self.last = Some(operation);
        let Some(step) = self.step.take() else { return };
        let [from, to] = [step.from, step.to].map(|ShareChange { node, before_percent, after_percent }| {
            let name = record.nodes.get(&node).map_or("?", |held| held.name.as_str());
            format!("{name} from {before_percent}% to {after_percent}%")
        });
        let why = format!("operation {operation} is to change the dominant share of {from}, and of {to}");
        round.push(Job::Change {
            cluster: step.cluster,
            revision: None,
            change: ClusterChange::NoteRebalanced { why },
        });
    }
}
