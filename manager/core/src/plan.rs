//! The result of one decision: a change of the record, findings, and when to decide again.

use pgstead_types::record::{ClusterChange, StandbyStep};
use pgstead_types::{Finding, OperationId, Tick};

/// The controller's decision for one cluster. It has at most one change, valid only for the revision that was decided on.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Plan {
    pub change: Option<ClusterChange>,
    /// An operation of this cluster that has finished, with its error if it failed.
    pub ended: Option<(OperationId, Option<String>)>,
    pub findings: Vec<Finding>,
    /// The time at which the controller must decide again, even if no report or record has changed.
    pub wake_at: Option<Tick>,
}

impl Plan {
    pub(crate) fn change(change: ClusterChange) -> Self {
        Self { change: Some(change), ..Self::default() }
    }
    pub(crate) fn standby(step: StandbyStep) -> Self {
        Self::change(ClusterChange::Standby { step })
    }
    pub(crate) fn wait(finding: Finding) -> Self {
        Self { findings: vec![finding], ..Self::default() }
    }
    pub(crate) fn until(mut self, at: Tick) -> Self {
        self.wake_at = Some(self.wake_at.map_or(at, |held| held.min(at)));
        self
    }
    pub(crate) fn with(mut self, finding: Finding) -> Self {
        self.findings.push(finding);
        self
    }
    /// Goes on with `next`, unless this plan already has a change or ends an operation. The findings and wake times of both count.
    pub(crate) fn or_else(mut self, next: impl FnOnce() -> Self) -> Self {
        if !self.settled() {
            return self;
        }
        let Self { change, ended, findings, wake_at } = next();
        (self.change, self.ended) = (change, ended);
        self.findings.extend(findings);
        wake_at.into_iter().fold(self, Self::until)
    }
    pub(crate) fn settled(&self) -> bool {
        self.change.is_none() && self.ended.is_none()
    }
}
