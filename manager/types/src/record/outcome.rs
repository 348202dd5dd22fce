//! What a change of one cluster means for the record's events and operations.

use super::OperationKind;
use crate::ids::OperationId;

/// What a change does outside its cluster.
#[derive(Default)]
pub(super) struct Outcome {
    pub start: Option<(OperationId, OperationKind)>,
    pub end: Option<(OperationId, Option<String>)>,
    /// Further operations that end with it.
    pub also_end: Vec<(OperationId, Option<String>)>,
    pub(super) events: Vec<(&'static str, String)>,
}

impl Outcome {
    pub fn event(&mut self, kind: &'static str, message: String) {
        self.events.push((kind, message));
    }
    pub fn into_events(self) -> impl Iterator<Item = (&'static str, String)> {
        self.events.into_iter()
    }
}
