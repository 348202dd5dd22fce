//! The steps that bring a cluster to its regions, and what the controller remembers between them.

use crate::assessments::{health, streaming};
use crate::memory::HealthySince;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{Finding, MemberId, Tick};
use std::collections::BTreeMap;
use std::time::Duration;

/// The delay before a step is tried again. A check of the leader's sessions connects to every database, so it must not be frequent.
const AGAIN: Duration = Duration::from_secs(10);
/// A step that began and is due again has failed. Its delay doubles up to this time, because a move copies all data.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RegionStep {
    /// Replace this standby by a new member in a region that has too few.
    Move(MemberId),
    /// Switch over to this standby, because the leader never leads, or is outside `members_in` and cannot move while it leads.
    HandOver(MemberId),
    /// Switch over to this standby, because its region comes earlier in `leader_regions`.
    ReturnHome(MemberId),
}

impl RegionStep {
    pub fn member(self) -> MemberId {
        match self {
            Self::Move(member) | Self::HandOver(member) | Self::ReturnHome(member) => member,
        }
    }
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct RegionPlan {
    pub step: Option<RegionStep>,
    pub findings: Vec<Finding>,
}

/// The last attempt at a step.
#[derive(Clone, Debug)]
struct Attempt {
    /// Why the step could not begin. `None` if it began.
    refused: Option<String>,
    again: Tick,
    /// The delay after the step begins the next time.
    pause: Duration,
}

/// The controller's timers for one cluster. A new controller starts them again.
#[derive(Clone, Debug, Default)]
pub struct RegionMemory {
    elected: Tick,
    /// The time since which each standby has been healthy and streaming without a break.
    streaming: BTreeMap<MemberId, HealthySince>,
    attempts: BTreeMap<RegionStep, Attempt>,
}

impl RegionMemory {
    pub(super) fn observe(&mut self, cluster: &ClusterRecord, observed: &Observed, policy: &Policy) {
        if self.elected != observed.elected {
            *self = Self { elected: observed.elected, ..Self::default() };
        }
        let is_recent = |attempt: &Attempt| observed.now < attempt.again + PAUSE_MAX;
        self.attempts.retain(|step, attempt| cluster.members.contains_key(&step.member()) && is_recent(attempt));
        let (epoch, mut before) = (cluster.epoch, std::mem::take(&mut self.streaming));
        let leader = cluster.leader().and_then(|leader| observed.fresh(cluster, leader.id, policy));
        let Some(primary) = leader.and_then(|report| report.as_primary()) else { return };
        for member in cluster.members.values() {
            let is_steady = health::is_healthy(cluster, observed, policy, member.id)
                && streaming::is_streaming(cluster, observed, policy, primary, member);
            let Some(report) = observed.last(cluster, member.id).filter(|_| is_steady) else { continue };
            let held = before.remove(&member.id).filter(|held| (held.epoch, held.session) == (epoch, report.session));
            let new = HealthySince { epoch, session: report.session, since: observed.now };
            self.streaming.insert(member.id, held.unwrap_or(new));
        }
    }

    pub(super) fn streams_since(&self, member: MemberId) -> Option<Tick> {
        self.streaming.get(&member).map(|healthy| healthy.since)
    }

    pub(super) fn may_try(&self, step: RegionStep, now: Tick) -> bool {
        self.attempts.get(&step).is_none_or(|attempt| now >= attempt.again)
    }

    /// Why the last attempt at the step was refused.
    pub(super) fn refusal(&self, step: RegionStep) -> Option<&str> {
        self.attempts.get(&step)?.refused.as_deref()
    }

    /// Notes that the step is recorded. If it fails, it is not repeated at once.
    pub fn note_begun(&mut self, step: RegionStep, now: Tick) {
        if let RegionStep::ReturnHome(_) = step {
            // The record has doubled the wait. A failed switchover may not break any stream, so that wait starts now.
            self.streaming.clear();
            self.attempts.remove(&step);
            return;
        }
        let pause = self.attempts.get(&step).map_or(AGAIN, |attempt| attempt.pause);
        self.attempts.insert(step, Attempt { refused: None, again: now + pause, pause: (pause * 2).min(PAUSE_MAX) });
    }

    /// Notes that the step could not begin. The reason becomes part of a finding.
    pub fn note_refused(&mut self, step: RegionStep, why: String, now: Tick) {
        let pause = self.attempts.get(&step).map_or(AGAIN, |attempt| attempt.pause);
        self.attempts.insert(step, Attempt { refused: Some(why), again: now + AGAIN, pause });
    }
}
