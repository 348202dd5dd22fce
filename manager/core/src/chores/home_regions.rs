//! Starts the moves and switchovers that `leader_regions` and `members_in` ask for. `decide_regions` chooses them.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::situations::regions::{RegionMemory, RegionStep, decide_regions};
use pgstead_types::ClusterId;
use pgstead_types::record::{Chore, ClusterChange, ClusterRecord};
use std::collections::BTreeMap;
use std::time::Duration;

/// A lost region or a broken line takes longer than this to show in the reports, so no such break in a stream is missed.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval grows with the watched clusters, to 2 s for 10,000.
const INTERVAL_PER_CLUSTER: Duration = Duration::from_micros(200);

/// The state of one cluster that has regions in its spec.
#[derive(Default)]
struct Watched {
    memory: RegionMemory,
    /// The step whose job is running. The job may wait for seconds, and other clusters are watched meanwhile.
    attempt: Option<RegionStep>,
}

#[derive(Default)]
pub struct HomeRegions(BTreeMap<ClusterId, Watched>);

impl Decider for HomeRegions {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        let Seen { record, observed, policy, .. } = seen;
        // An older view lacks the record's newest nodes. The controller's loop catches up at once.
        if observed.revision < record.revision {
            return None;
        }
        self.0.retain(|id, _| record.clusters.get(id).is_some_and(|held| held.has_placement_work()));
        let mut round = Round::default();
        for cluster in record.clusters_with_chore(Chore::HomeRegions) {
            let Watched { memory, attempt } = self.0.entry(cluster.id).or_default();
            let plan = decide_regions(record, cluster, observed, policy, memory);
            round.findings.extend(plan.findings);
            if let Some(step) = plan.step.filter(|_| attempt.is_none()) {
                *attempt = Some(step);
                round.detached.push(job_for(seen, cluster, step));
            }
        }
        round.wait = CHECK_INTERVAL.max(INTERVAL_PER_CLUSTER * u32::try_from(self.0.len()).unwrap_or(0));
        Some(round)
    }

    fn on_outcome(&mut self, seen: Seen<'_>, job: Job, outcome: Outcome, round: &mut Round) {
        let (Job::Move { cluster, .. } | Job::ChangeIfHarmless { cluster, .. }) = job else { return };
        let Some(Watched { memory, attempt }) = self.0.get_mut(&cluster) else { return };
        let Some(step) = attempt.take() else { return };
        match outcome {
            Ok(_) => {
                let name = seen.name_of(cluster);
                let line = format!("a step towards the spec's regions has begun cluster={name} step={step:?}");
                round.note(Level::Info, line);
                memory.note_begun(step, seen.observed.now);
            }
            Err(failure) if failure.is_void() => {}
            Err(failure) => memory.note_refused(step, failure.why, seen.observed.now),
        }
    }
}

fn job_for(seen: Seen<'_>, held: &ClusterRecord, step: RegionStep) -> Job {
    let (cluster, revision, at) = (held.id, held.revision, seen.observed.wall);
    let change = match step {
        RegionStep::Move(member) => return Job::Move { cluster, revision, member, to: None },
        RegionStep::HandOver(to) => ClusterChange::RequestSwitchover { operation: (seen.new_operation)(), to },
        RegionStep::ReturnHome(to) => ClusterChange::ReturnHome { at, operation: (seen.new_operation)(), to },
    };
    Job::ChangeIfHarmless { cluster, revision, to: step.member(), change }
}
