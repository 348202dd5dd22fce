//! Collects the events that a change of one cluster causes, and the operations that it starts or ends.

use crate::ids::{MemberId, OperationId};
use crate::record::OperationKind;

/// The effects of a cluster change on the rest of the record.
#[derive(Default)]
pub(crate) struct Outcome {
    pub start: Option<(OperationId, OperationKind)>,
    pub end: Option<(OperationId, Option<String>)>,
    /// Operations that the cluster change ends in addition to `end`, each with an error message if it failed.
    pub also_end: Vec<(OperationId, Option<String>)>,
    /// The kind, the message, and the member that the event is about.
    pub(crate) events: Vec<(&'static str, String, Option<MemberId>)>,
}

impl Outcome {
    pub fn event(&mut self, kind: &'static str, message: String) {
        self.events.push((kind, message, None));
    }
    /// Adds an event about a member that the change itself does not single out.
    pub fn event_of(&mut self, member: MemberId, kind: &'static str, message: String) {
        self.events.push((kind, message, Some(member)));
    }
    pub fn into_events(self) -> impl Iterator<Item = (&'static str, String)> {
        self.events.into_iter().map(|(kind, message, _)| (kind, message))
    }
}
