//! What each rollback is waiting for.

use pgstead_types::record::Record;
use pgstead_types::{ClusterId, Finding, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// What clusters wait for that are to take others' places. Only the controller knows.
#[derive(Clone, Debug, Default)]
pub struct Places {
    waits: Arc<Mutex<BTreeMap<ClusterId, Waits>>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Waits {
    pub(crate) finding: Finding,
    /// Since when the other one has taken no clients, as far as this node has seen.
    pub(crate) closed: Option<Tick>,
}

impl Places {
    /// What is kept aside, and what keeps clusters from taking others' places.
    pub fn findings(&self, record: &Record) -> Vec<Finding> {
        let kept = record.clusters.values().filter_map(|cluster| {
            let to = record.clusters.get(&cluster.aside?.to)?;
            let (name, by) = (&cluster.spec.name, &to.spec.name);
            let text = match record.pending_rollback_of(cluster.id) {
                Some(_) => format!("{name} accepts no clients: {by} is replacing it"),
                None if to.aside.is_some() => format!(
                    "{name} is kept aside and accepts no clients: {by} has taken its place, and is now kept aside \
                     too. `pgstead cluster delete {name} --now` removes it"
                ),
                None => format!(
                    "{name} is kept aside and accepts no clients: {by} has taken its place. `pgstead cluster \
                     rollback {by} --undo` swaps them back; `pgstead cluster delete {name} --now` removes it"
                ),
            };
            Some(Finding::info("kept_aside", text).on_cluster(cluster.id))
        });
        let waits = self.waits.lock().unwrap_or_else(PoisonError::into_inner);
        kept.chain(waits.values().map(|waits| waits.finding.clone())).collect()
    }

    pub(crate) fn set(&self, waits: BTreeMap<ClusterId, Waits>) {
        *self.waits.lock().unwrap_or_else(PoisonError::into_inner) = waits;
    }

    pub(crate) fn closed_since(&self, taker: ClusterId) -> Option<Tick> {
        self.waits.lock().unwrap_or_else(PoisonError::into_inner).get(&taker).and_then(|waits| waits.closed)
    }
}
