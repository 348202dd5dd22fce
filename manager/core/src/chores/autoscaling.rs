//! Runs the rounds of the autoscaler, and records their steps.

use super::job::{Answer, Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::situations::autoscale::ScalingRound;
use pgstead_types::autoscale::ScalingStep;
use pgstead_types::record::notices::Notice;
use pgstead_types::record::{ClusterChange, Command};
use pgstead_types::{ClusterId, Tick};
use std::collections::VecDeque;
use std::time::Duration;

/// Nodes measure no more often.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The nodes of a large deployment report their usage no more often.
const INTERVAL_MAX: Duration = Duration::from_secs(20);
/// Rounds become rarer with the number of clusters, so that they take a small and constant share of a core.
const INTERVAL_PER_CLUSTER: Duration = Duration::from_millis(5);
/// A round proposes for at most this long. The next round decides again on the steps that are left, with newer figures.
const PROPOSING_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Autoscaling {
    /// The rest of this round, and the end of its time for proposals.
    steps: VecDeque<(ClusterId, u64, ScalingStep)>,
    notices: Vec<Notice>,
    until: Tick,
}

impl Decider for Autoscaling {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        let count = u32::try_from(seen.record.count_scaling_clusters()).unwrap_or(u32::MAX);
        Some(Round::every((INTERVAL_PER_CLUSTER * count).clamp(INTERVAL_MIN, INTERVAL_MAX)).with([Job::RunAutoscaler]))
    }

    fn on_outcome(&mut self, Seen { observed, .. }: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round) {
        match (job, outcome) {
            (_, Ok(Answer::Scaling(ScalingRound { steps, findings, notices }))) => {
                *self = Self { steps: steps.into(), notices, until: observed.now + PROPOSING_MAX };
                round.findings = findings;
            }
            (Job::Change { cluster, .. }, Err(why)) => round.note(
                Level::Info,
                format!("a change of size is not recorded; the next round decides again cluster={cluster} why={why}"),
            ),
            (_, Err(why)) => {
                round.note(Level::Info, format!("the growth of volumes is not recorded as an event why={why}"));
            }
            (_, Ok(_)) => {}
        }
        if let Some((cluster, revision, step)) = self.steps.pop_front().filter(|_| observed.now < self.until) {
            // With the revision, a step applies only to the state that it was decided on.
            round.push(Job::Change { cluster, revision: Some(revision), change: ClusterChange::Autoscale { step } });
        } else if !self.notices.is_empty() {
            let notices = std::mem::take(&mut self.notices);
            round.push(Job::Propose(Command::Notices { at: observed.wall, notices }));
        }
    }
}
