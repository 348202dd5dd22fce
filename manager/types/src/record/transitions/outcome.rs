//! Collects the events that a change of one cluster causes, and the operations that it starts or ends.

use crate::codes::EventKind;
use crate::ids::{MemberId, OperationId};
use crate::record::{CANCELLED, OperationKind};

/// The effects of a cluster change on the rest of the record.
#[derive(Default)]
pub(crate) struct Outcome {
    /// From the format version [`crate::record::RIGHTS`] on, events do not call a cancellation a failure.
    pub names_cancellations: bool,
    pub start: Option<(OperationId, OperationKind)>,
    pub end: Option<(OperationId, Option<String>)>,
    /// Operations that the cluster change ends in addition to `end`, each with an error message if it failed.
    pub also_end: Vec<(OperationId, Option<String>)>,
    /// The kind, the message, and the member that the event is about.
    pub(crate) events: Vec<(EventKind, String, Option<MemberId>)>,
}

impl Outcome {
    /// The end of an operation, for the text of an event.
    pub fn result(&self, failure: Option<&str>) -> String {
        match failure {
            None => "done".to_string(),
            Some(CANCELLED) if self.names_cancellations => "cancelled".to_string(),
            Some(why) => format!("failed: {why}"),
        }
    }
    /// Moves the ended operation to `also_end`, so that a further step of the same change can end another one.
    pub fn keep_end(&mut self) {
        self.also_end.extend(self.end.take());
    }
    pub fn event(&mut self, kind: EventKind, message: String) {
        self.events.push((kind, message, None));
    }
    /// Adds an event about a member that the change itself does not single out.
    pub fn event_of(&mut self, member: MemberId, kind: EventKind, message: String) {
        self.events.push((kind, message, Some(member)));
    }
    pub fn into_events(self) -> impl Iterator<Item = (EventKind, String)> {
        self.events.into_iter().map(|(kind, message, _)| (kind, message))
    }
}
