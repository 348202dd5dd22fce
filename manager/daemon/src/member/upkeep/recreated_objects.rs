//! Remembers the spec's roles and databases that were dropped and that the leader has created again, until the record has an event for
//! each.

use pgstead_types::ClusterId;
use pgstead_types::record::{ClusterRecord, Record};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Recreated {
    /// The roles and databases that the spec named when the leader last checked them. `None` before the first check.
    named_before: Option<BTreeSet<String>>,
    /// The spec's roles and databases that the leader found dropped and created again, until the record has an event that says so. Each has
    /// the lowest sequence number that its event can have. There are at most as many as the spec names.
    unrecorded: BTreeMap<String, u64>,
    next_event: u64,
}

impl Recreated {
    /// Returns the spec's roles and databases that should already exist in Postgres. If one of these has to be created, it was dropped, and
    /// the record gets an event. The others are new in the spec, and get none.
    pub fn expected(&self, cluster: &ClusterRecord, named: &BTreeSet<String>) -> BTreeSet<String> {
        let is_new_spec = cluster.updating.is_some() || (cluster.creating.is_some() && !cluster.has_source());
        self.named_before.clone().unwrap_or_else(|| if is_new_spec { BTreeSet::new() } else { named.clone() })
    }

    /// Remembers the dropped roles and databases that the leader has just created again. `named` lists all roles and databases in the spec,
    /// and is `None` if the leader did not finish checking them.
    pub fn note(&mut self, recreated: Vec<String>, named: Option<BTreeSet<String>>) {
        self.unrecorded.extend(recreated.into_iter().map(|object| (object, self.next_event)));
        if let Some(named) = named {
            self.unrecorded.retain(|object, _| named.contains(object));
            self.named_before = Some(named);
        }
    }

    /// On a standby, forgets which roles and databases the spec named when this member last led. That list would go stale, because only the
    /// leader checks the spec's roles and databases.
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
