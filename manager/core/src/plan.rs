//! The result of one decision: a change of the record, findings, and when to decide again.

use pgstead_types::record::ClusterChange;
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
    pub(crate) fn settled(&self) -> bool {
        self.change.is_none() && self.ended.is_none()
    }
}
