//! Moves members off draining and lost nodes, and begins early copies. `Drains` chooses the steps.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen, calc_next_beat};
use crate::situations::drains::{DrainAction, DrainStep, Drains};
use pgstead_types::{ClusterId, NodeId, Tick};
use std::collections::VecDeque;
use std::time::Duration;

/// How often the controller checks draining and lost nodes for members to move. A longer pass shows its findings this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an attempt to move a member, for each cluster of the deployment. A placement reads all clusters, and after the loss of
/// a zone thousands of members are due at once.
const PAUSE_PER_CLUSTER: Duration = Duration::from_micros(5);
/// A pass over the members of a lost zone is followed by this pause for each of them, so that it leaves time for the failovers.
const PAUSE_PER_MEMBER: Duration = Duration::from_micros(300);
const NO_TARGET: &str =
    "it leads, and no other member is on a reachable node that accepts members; bring a node back, or uncordon one";

#[derive(Default)]
pub struct Draining {
    drains: Drains,
    /// The rest of this pass over the members. A pass can take several rounds.
    left: VecDeque<(NodeId, ClusterId)>,
    pause_after_pass: Duration,
    /// The end of this round.
    until: Tick,
    /// The step whose job is running.
    step: Option<DrainStep>,
}

impl Decider for Draining {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        if self.left.is_empty() {
            self.left = self.drains.list(seen.record, seen.observed, seen.policy).into();
            self.pause_after_pass = PAUSE_PER_MEMBER * u32::try_from(self.left.len()).unwrap_or(0);
        }
        (self.until, self.step) = (seen.observed.now + CHECK_INTERVAL, None);
        let mut round = Round::default();
        self.take_next_member(seen, &mut round);
        Some(round)
    }

    fn on_outcome(&mut self, seen: Seen<'_>, _: Job, outcome: Outcome, round: &mut Round) {
        match self.step.take() {
            Some(step) => self.end_step(seen, &step, outcome.map(drop).map_err(|failure| failure.why), round),
            None => self.take_next_member(seen, round),
        }
    }
}

impl Draining {
    /// A rest follows each member, so the next one is decided on a fresh record.
    fn take_next_member(&mut self, seen: Seen<'_>, round: &mut Round) {
        let Seen { record, observed, policy, .. } = seen;
        let Some((host, cluster)) = self.left.pop_front_if(|_| observed.now < self.until) else {
            let pause = calc_next_beat(observed.now, CHECK_INTERVAL).max(self.pause_after_pass);
            round.wait = if self.left.is_empty() { pause } else { Duration::ZERO };
            round.findings = self.drains.findings(record);
            return;
        };
        let step = self.drains.decide(record, observed, policy, host, cluster);
        let (Some(step), Some(held)) = (step, record.clusters.get(&cluster)) else {
            return round.push(Job::Rest(Duration::ZERO));
        };
        let (revision, member, to) = (held.revision, step.member, step.to);
        round.push(match step.action.clone() {
            DrainAction::Move => Job::Move { cluster, revision, member, to },
            DrainAction::CopyEarly => Job::AddExtra { cluster, revision, early_for: Some(member), to },
            DrainAction::HandOver(targets) if targets.is_empty() => {
                return self.end_step(seen, &step, Err(NO_TARGET.into()), round);
            }
            DrainAction::HandOver(targets) => Job::HandOver { cluster, revision: Some(revision), targets },
        });
        self.step = Some(step);
    }

    fn end_step(&mut self, seen: Seen<'_>, step: &DrainStep, outcome: Result<(), String>, round: &mut Round) {
        if outcome.is_ok() {
            let (name, DrainStep { member, action, .. }) = (seen.name_of(step.cluster), step);
            let line = format!("it has to leave its node cluster={name} member={member} step.action={action:?}");
            round.note(Level::Info, line);
        }
        self.drains.on_outcome(step, outcome, seen.observed.now);
        round.push(Job::Rest(PAUSE_PER_CLUSTER * u32::try_from(seen.record.clusters.len()).unwrap_or(0)));
    }
}
