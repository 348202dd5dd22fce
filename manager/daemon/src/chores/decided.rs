//! Drives a chore whose decisions are in `pgstead_core::chores`: it shows them the deployment, runs their jobs, and writes their log.

use super::jobs;
use super::runner::{Chore, Next, record_shows};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use pgstead_core::Autoscaler;
use pgstead_core::chores::{ChoreKind, Decider, Failure, FailureKind, Job, Level, Outcome, Round, Seen, Sooner};
use pgstead_types::OperationId;
use std::panic::AssertUnwindSafe;
use tokio::task::JoinSet;
use uuid::Uuid;

pub struct Decided {
    kind: ChoreKind,
    decider: Box<dyn Decider>,
    detached: JoinSet<(Job, Outcome)>,
}

impl Decided {
    pub fn new(kind: ChoreKind, decider: Box<dyn Decider>) -> Self {
        Self { kind, decider, detached: JoinSet::new() }
    }

    fn take_outcomes(&mut self, node: &NodeBackend, ended: Vec<(Job, Outcome)>, round: &mut Round) -> Option<()> {
        for (job, outcome) in ended {
            look(node, |seen| self.decider.on_outcome(seen, job, outcome, round))?;
        }
        write_log(round);
        Some(())
    }
}

#[async_trait]
impl Chore for Decided {
    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let kind = self.kind;
        if matches!(kind, ChoreKind::ExtraStandbys | ChoreKind::Notices) {
            node.await_first_reports().await;
        }
        let ended = std::iter::from_fn(|| self.detached.try_join_next()).flatten().collect();
        self.take_outcomes(node, ended, &mut Round::default())?;
        let mut round = look(node, |seen| self.decider.decide(seen))??;
        write_log(&mut round);
        for job in round.detached.drain(..) {
            self.detached.spawn(run_detached(node.clone(), kind, job).boxed());
        }
        while let Some(group) = round.jobs.pop_front() {
            let running = Vec::from_iter(group.iter().map(|job| jobs::run(node, kind, job.clone())));
            let outcomes = join_all(running).await;
            self.take_outcomes(node, group.into_iter().zip(outcomes).collect(), &mut round)?;
        }
        let next = Next::after(round.wait).with(round.findings);
        Some(match round.sooner {
            Some(sooner) => next.or_when(await_condition(node, sooner)),
            None => next,
        })
    }

    fn forget(&self, node: &NodeBackend, _: Uuid) {
        if self.kind == ChoreKind::Autoscaling {
            node.autoscaler.send_replace(Autoscaler::default());
        }
    }
}

/// `None` if this node is not the controller. The record is read first, so the view is at least as new.
fn look<T>(node: &NodeBackend, decide: impl FnOnce(Seen<'_>) -> T) -> Option<T> {
    let (record, view) = (node.consensus.record(), node.controller.view()?);
    Some(decide(Seen {
        record: &record,
        observed: &view.observed,
        policy: &node.policy,
        has_quorum: node.reachability.no_quorum().is_none(),
        new_operation: &|| OperationId::from_uuid(Uuid::now_v7()),
    }))
}

/// The decision waits for the outcome, so a job that panics has one too.
async fn run_detached(node: NodeBackend, kind: ChoreKind, job: Job) -> (Job, Outcome) {
    let outcome = AssertUnwindSafe(jobs::run(&node, kind, job.clone())).catch_unwind().await;
    (job, outcome.unwrap_or_else(|_| Err(Failure { kind: FailureKind::Interrupted, why: "it has panicked".into() })))
}

fn await_condition(node: &NodeBackend, sooner: Sooner) -> BoxFuture<'static, ()> {
    match sooner {
        Sooner::Record(holds) => record_shows(node, holds),
        Sooner::Reports(every, holds) => {
            let node = node.clone();
            Box::pin(async move {
                while look(&node, &holds) == Some(false) {
                    tokio::time::sleep(every).await;
                }
            })
        }
    }
}

fn write_log(round: &mut Round) {
    for (level, line) in round.log.drain(..) {
        match level {
            Level::Debug => tracing::debug!("{line}"),
            Level::Info => tracing::info!("{line}"),
            Level::Warn => tracing::warn!("{line}"),
        }
    }
}
