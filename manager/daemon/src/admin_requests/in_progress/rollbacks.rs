//! Remembers why each rollback is waiting, and reports clusters that are kept aside.

use pgstead_types::record::Record;
use pgstead_types::{ClusterId, Finding, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The reason why each pending rollback waits, by the id of the replacing cluster. Only the controller has entries.
#[derive(Clone, Debug, Default)]
pub struct PendingRollbacks {
    waits: Arc<Mutex<BTreeMap<ClusterId, Waits>>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Waits {
    pub(crate) finding: Finding,
    /// When this node first saw that the cluster being rolled back had stopped accepting clients. The rollback is abandoned if they wait
    /// too long.
    pub(crate) closed: Option<Tick>,
}

impl PendingRollbacks {
    /// Returns findings about clusters that are kept aside, and about rollbacks that are waiting.
    pub fn findings(&self, record: &Record) -> Vec<Finding> {
        let kept = record.paired_clusters().filter_map(|cluster| {
            let to = record.clusters.get(&cluster.aside?.to)?;
            let (name, by) = (&cluster.spec.name, &to.spec.name);
            let text = match record.pending_rollback_of(cluster.id) {
                Some(_) => format!("{name} accepts no clients: {by} is replacing it"),
                None if let Some(link) = record.links_of(cluster.id).next() => {
                    format!(
                        "{name} accepts no clients: {by} has taken its place. It runs until the link {} is removed",
                        link.name
                    )
                }
                None if cluster.is_kept_by_upgrade() && to.aside.is_none() => format!(
                    "{name} is stopped and kept: {by} has taken its place. `pgstead cluster upgrade {by} --undo` \
                     swaps them back; `pgstead cluster delete {name} --now` removes it"
                ),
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
