//! The simulated runner of the controller's chores. Their list, their timing and their decisions are the real ones from `pgstead-core`.
//! `jobs` models the work that they ask for. Their memory ends with the Raft term.

mod jobs;
pub(crate) mod requests;

use crate::controller::Proposer;
use crate::invariants::pause_starts_nothing;
use crate::raft;
use crate::world::{CLUSTER, World};
use jobs::{Model, Work};
use pgstead_consensus::ProposeError;
use pgstead_core::Observed;
use pgstead_core::chores::{
    Answer, ChoreKind, Decider, Failure, FailureKind, Job, LOOK_AGAIN, Outcome, Round, Seen, Sooner, Subject,
};
use pgstead_types::record::{Record, Refusal};
use pgstead_types::{Finding, OperationId, Tick};
use requests::Requests;
use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Rebalancing waits for half an hour of load. So it takes a sample at this interval, and each counts as `TIME_PER_SAMPLE`.
const SAMPLE_EVERY: Duration = Duration::from_millis(500);
const TIME_PER_SAMPLE: Duration = Duration::from_secs(240);

/// The chores of one Raft term.
#[derive(Default)]
pub struct Chores {
    /// The record that `running` is for.
    record: Arc<Record>,
    running: BTreeMap<(ChoreKind, Subject), Running>,
}

/// One chore with one subject.
struct Running {
    decider: Box<dyn Decider>,
    model: Model,
    findings: Vec<Finding>,
    due: Tick,
    sooner: Option<Sooner>,
    rounds: u32,
    round: Option<Round>,
    /// The jobs whose proposals are in flight, by their tickets. Each has its answer for the case of success.
    proposed: BTreeMap<u64, (Job, Answer)>,
    ended: Vec<(Job, Outcome)>,
}

impl Chores {
    /// The findings about the simulated cluster.
    pub fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.running.values().flat_map(|chore| &chore.findings).filter(|finding| finding.cluster == Some(CLUSTER))
    }

    /// Stops and starts chores. Only the runs of `--combined` begin newer formats and record notices.
    fn adjust(&mut self, record: &Arc<Record>, is_combined: bool) {
        if Arc::ptr_eq(&std::mem::replace(&mut self.record, record.clone()), record) {
            return;
        }
        let runs = |kind: &&ChoreKind| is_combined || !matches!(kind, ChoreKind::RecordFormat | ChoreKind::Notices);
        let keys = |kind: &ChoreKind| Vec::from_iter(kind.subjects(record).into_iter().map(|subject| (*kind, subject)));
        let wanted = Vec::from_iter(ChoreKind::ALL.iter().filter(runs).flat_map(keys));
        self.running.retain(|key, _| wanted.contains(key));
        for (kind, subject) in wanted {
            if !self.running.contains_key(&(kind, subject))
                && let Some(decider) = kind.decider(subject)
            {
                let (model, findings, due, sooner, rounds, round, proposed, ended) = Default::default();
                let chore = Running { decider, model, findings, due, sooner, rounds, round, proposed, ended };
                self.running.insert((kind, subject), chore);
            }
        }
    }
}

impl World {
    /// Continues the chores whose jobs have ended, and runs those that are due. The agenda must have had its turn for this record.
    pub(crate) fn run_chores(&mut self, n: usize, record: &Arc<Record>) {
        let Some(mut chores) = self.controller_mut(n).and_then(|controller| controller.chores.take()) else { return };
        chores.adjust(record, self.is_combined);
        let (now, view) = (self.own(n), OnceCell::new());
        for (&(kind, _), chore) in &mut chores.running {
            let may_act = chore.proposed.is_empty() && (chore.due <= now || chore.sooner.is_some());
            if may_act && let Some(observed) = view.get_or_init(|| self.view(n)) {
                Requests { world: self, record, observed }.advance(n, kind, chore);
            }
        }
        if let Some(controller) = self.controller_mut(n) {
            controller.chores = Some(chores);
        }
    }

    /// Takes Raft's answer to the proposal of a job.
    pub(crate) fn end_job(&mut self, n: usize, kind: ChoreKind, ticket: u64, outcome: raft::Outcome) {
        let is_stale = matches!(outcome, Ok(Err(Refusal::StaleRevision { .. })));
        let recorded = match outcome {
            Ok(applied) => applied.map(drop).map_err(Failure::from),
            Err(why @ ProposeError::NotLeader { .. }) => {
                Err(Failure { kind: FailureKind::Interrupted, why: why.to_string() })
            }
            Err(why) => Err(Failure { kind: FailureKind::Other, why: why.to_string() }),
        };
        match &recorded {
            Ok(()) => self.count(crate::coverage::of_chore(kind)),
            Err(why) if self.is_combined => self.say(format!("refused   {kind:?}: {why}")),
            Err(_) => {}
        }
        let Some(chores) = self.controller_mut(n).and_then(|controller| controller.chores.as_mut()) else { return };
        let Some(chore) = chores.running.values_mut().find(|chore| chore.proposed.contains_key(&ticket)) else {
            return;
        };
        match (chore.proposed.remove(&ticket), &mut chore.round) {
            (
                Some((job @ (Job::Change { revision: None, .. } | Job::HandOver { revision: None, .. }), _)),
                Some(round),
            ) if is_stale => {
                round.jobs.push_front(vec![job]);
            }
            (proposed, _) => chore.ended.extend(proposed.map(|(job, answer)| (job, recorded.map(|()| answer)))),
        }
        // A newer record gets a turn, which continues the chore.
        let record = chores.record.clone();
        if Arc::ptr_eq(&record, &self.raft.record(n)) {
            self.run_chores(n, &record);
        }
    }
}

impl Requests<'_> {
    /// Begins a round if one is due, and takes it as far as it goes without an answer of Raft.
    fn advance(&mut self, n: usize, kind: ChoreKind, chore: &mut Running) {
        let Some(mut round) = chore.round.take().or_else(|| self.begin_round(kind, chore)) else { return };
        while chore.proposed.is_empty() {
            for (job, outcome) in std::mem::take(&mut chore.ended) {
                self.look(self.observed, |seen| chore.decider.on_outcome(seen, job, outcome, &mut round));
            }
            let Some(group) = round.jobs.pop_front() else {
                chore.due = self.observed.now + if kind == ChoreKind::Rebalancing { SAMPLE_EVERY } else { round.wait };
                (chore.findings, chore.sooner) = (round.findings, round.sooner);
                return;
            };
            for job in group {
                match self.model_job(n, &mut chore.model, &job) {
                    Ok(Work::Answer(answer)) => chore.ended.push((job, Ok(answer))),
                    Ok(Work::Propose(command, answer)) => {
                        self.world.checks.note(pause_starts_nothing::check_chore(self.record, kind, &job, &command));
                        chore.proposed.insert(self.world.propose_as(n, Proposer::Chore(kind), command), (job, answer));
                    }
                    Err(failure) => chore.ended.push((job, Err(failure))),
                }
            }
        }
        chore.round = Some(round);
    }

    fn begin_round(&mut self, kind: ChoreKind, chore: &mut Running) -> Option<Round> {
        let (observed, now) = (self.observed, self.observed.now);
        let is_early = match &chore.sooner {
            Some(Sooner::Record(holds)) => holds(self.record),
            Some(Sooner::Reports(_, holds)) => self.look(observed, holds),
            None => false,
        };
        if now < chore.due && !is_early {
            return None;
        }
        (chore.due, chore.sooner, chore.rounds) = (now, None, chore.rounds + 1);
        let later = (kind == ChoreKind::Rebalancing).then(|| at_sample(observed, chore.rounds));
        let Some(mut round) = self.look(later.as_ref().unwrap_or(observed), |seen| chore.decider.decide(seen)) else {
            chore.due = now + LOOK_AGAIN;
            return None;
        };
        // A modelled job takes only the time of its proposal, so the round waits for the detached ones too.
        round.jobs.push_back(std::mem::take(&mut round.detached));
        Some(round)
    }

    /// The simulated controller does not notice a lost quorum. Its proposals fail instead.
    fn look<T>(&mut self, observed: &Observed, decide: impl FnOnce(Seen<'_>) -> T) -> T {
        let last = Cell::from_mut(&mut self.world.operation);
        let new_operation = || {
            last.set(last.get() + 1);
            OperationId::from_u128(last.get())
        };
        let (record, policy) = (self.record, &self.world.policy);
        decide(Seen { record, observed, policy, has_quorum: true, new_operation: &new_operation })
    }
}

/// The observations, with the clock and the fresh measurements moved to the time of that sample of rebalancing.
fn at_sample(observed: &Observed, sample: u32) -> Observed {
    let mut later = Observed { now: Tick::default() + TIME_PER_SAMPLE * sample, ..observed.clone() };
    for usage in later.nodes.values_mut().map(|seen| &mut seen.report.usage) {
        usage.take_if(|usage| !usage.is_fresh(observed.now));
        usage.iter_mut().for_each(|usage| Arc::make_mut(usage).at = later.now);
    }
    later
}
