//! Events for roles, databases and extensions of the spec that had vanished, and that the leader has created again.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::operations::EventRecord;

const WAS_MISSING: &str = " was missing";

impl ClusterRecord {
    pub(crate) fn note_recreated(&self, objects: &[String], outcome: &mut Outcome) {
        for object in objects {
            let text = format!(
                "{object}{WAS_MISSING} in {}, and pgstead has created it again because the spec names it. It has none of its \
                 earlier data or grants",
                self.spec.name
            );
            outcome.event(EventKind::ObjectRecreated, text);
        }
    }
}

impl EventRecord {
    /// Whether this event records that the object, such as `database shop`, was created again.
    pub fn records_recreation_of(&self, object: &str) -> bool {
        self.kind == EventKind::ObjectRecreated
            && self.message.strip_prefix(object).is_some_and(|rest| rest.starts_with(WAS_MISSING))
    }
}
