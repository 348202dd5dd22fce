//! What a change of one cluster means for the record's events and operations.

use crate::ids::OperationId;
use crate::record::OperationKind;

/// What a change does outside its cluster.
#[derive(Default)]
pub(crate) struct Outcome {
    pub start: Option<(OperationId, OperationKind)>,
    pub end: Option<(OperationId, Option<String>)>,
    /// Further operations that end with it.
    pub also_end: Vec<(OperationId, Option<String>)>,
    pub(crate) events: Vec<(&'static str, String)>,
}

impl Outcome {
    pub fn event(&mut self, kind: &'static str, message: String) {
        self.events.push((kind, message));
    }
    pub fn into_events(self) -> impl Iterator<Item = (&'static str, String)> {
        self.events.into_iter()
    }
}
