//! Events for roles, databases and extensions of the spec that had vanished, and that the leader has created again.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::older_messages;
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::operations::EventRecord;
use crate::record::{ClusterChange, OPERATOR, Record};
use std::sync::Arc;

impl ClusterRecord {
    pub(crate) fn note_recreated(&self, objects: &[String], outcome: &mut Outcome) {
        for object in objects {
            let text = format!(
                "{object} was missing in {}, and pgstead has created it again because the spec names it. It has none of its \
                 earlier data or grants",
                self.spec.name
            );
            outcome.event(EventKind::ObjectRecreated, text);
        }
    }
}

impl Record {
    /// Gives each event of this change its object. The change has just added one event for each object, in their order.
    pub(super) fn name_recreated(&mut self, change: &ClusterChange) {
        if let ClusterChange::NoteRecreated { objects } = change
            && self.has_format(OPERATOR)
        {
            let events = self.events.iter_mut().rev().filter(|event| event.kind == EventKind::ObjectRecreated);
            for (event, object) in events.zip(objects.iter().rev()) {
                Arc::make_mut(event).data.get_or_insert_default().object = Some(object.clone());
            }
        }
    }
}

impl EventRecord {
    /// Whether this event records that the object, such as `database shop`, was created again.
    pub fn records_recreation_of(&self, object: &str) -> bool {
        let named = self.data.as_ref().and_then(|data| data.object.as_deref());
        self.kind == EventKind::ObjectRecreated
            && named.map_or_else(|| older_messages::recreates(&self.message, object), |named| named == object)
    }
}
