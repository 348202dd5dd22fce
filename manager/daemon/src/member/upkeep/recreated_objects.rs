//! Remembers the spec's roles and databases that were dropped and that the leader has created again, until the record has an event for
//! each.

use pgstead_types::ClusterId;
use pgstead_types::record::{ClusterRecord, Record};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Recreated {
    /// The objects of the spec at the end of the previous check. `None` before the first one.
    named_before: Option<BTreeSet<String>>,
    /// The recreated objects that have no event yet, each with the lowest sequence number that its event can have. The spec bounds their
    /// number.
    unrecorded: BTreeMap<String, u64>,
    next_event: u64,
}

impl Recreated {
    /// The objects of the spec that must exist already. Creating one of the others is expected, and needs no event.
    pub fn expected(&self, cluster: &ClusterRecord, named: &BTreeSet<String>) -> BTreeSet<String> {
        let is_new_spec = cluster.updating.is_some() || (cluster.creating.is_some() && !cluster.has_source());
        self.named_before.clone().unwrap_or_else(|| if is_new_spec { BTreeSet::new() } else { named.clone() })
    }

    /// Adds the objects that a check has recreated. `named` lists the spec's objects, and is `None` if the check did not finish.
    pub fn note(&mut self, recreated: Vec<String>, named: Option<BTreeSet<String>>) {
        self.unrecorded.extend(recreated.into_iter().map(|object| (object, self.next_event)));
        if let Some(named) = named {
            self.unrecorded.retain(|object, _| named.contains(object));
            self.named_before = Some(named);
        }
    }

    /// Forgets the previous list of objects. While another member leads, the spec may change without this member noticing.
    pub fn on_standby(&mut self) {
        self.named_before = None;
    }

    pub fn forget_recorded(&mut self, record: &Record, cluster: ClusterId) {
        self.next_event = record.next_event;
        self.unrecorded.retain(|object, since| {
            let mut newer = record.events.iter().rev().take_while(|event| event.sequence >= *since);
            !newer.any(|event| event.cluster == Some(cluster) && event.records_recreation_of(object))
        });
    }

    pub fn unrecorded(&self) -> BTreeSet<String> {
        self.unrecorded.keys().cloned().collect()
    }
}
