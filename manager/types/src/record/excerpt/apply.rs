//! On a worker: applies a keeper's updates to the excerpt.

use super::parts::{self, OWN_EVENTS_MAX};
use super::wire::{CommonChange, OwnChange, Update};
use crate::record::{FORM, Record};
use crate::shared_map::SharedMap;

/// Why an update was not applied. The excerpt stays as it was.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnusableUpdate {
    #[error("the keeper's record has revision {offered}, and this node has {held} already")]
    Older { offered: u64, held: u64 },
    #[error("the update does not fit this node's excerpt of the record")]
    Mismatch,
    #[error(
        "the record has format {0}, and this build reads up to {FORM}; install the version of pgstead that the other nodes run"
    )]
    NewerFormat(u32),
}

impl Record {
    /// Whether this is a worker's part of the record. A cluster that it lacks may exist on other nodes.
    pub fn is_excerpt(&self) -> bool {
        self.listed.is_some()
    }

    /// The excerpt after `update`. Nothing of a full record is carried over.
    pub fn updated(&self, update: &Update) -> Result<Record, UnusableUpdate> {
        let Update { common, own, mark } = update;
        if mark.revision < self.revision {
            return Err(UnusableUpdate::Older { offered: mark.revision, held: self.revision });
        }
        let mut next = if self.is_excerpt() { self.clone() } else { Record::default() };
        common.iter().for_each(|change| next.apply_common(change));
        own.iter().for_each(|change| next.apply_own(change));
        (next.revision, next.next_event) = (mark.revision, mark.next_event.max(next.next_event));
        if next.form > FORM {
            return Err(UnusableUpdate::NewerFormat(next.form));
        }
        // A missing cluster would read as one that has left this node.
        let has_own = own.as_ref().map_or(self.is_excerpt(), |own| next.clusters.keys().eq(&own.held));
        let has_common =
            next.nodes.len() == mark.nodes && next.listed.as_ref().map(SharedMap::len) == Some(mark.listed);
        if has_own && has_common { Ok(next) } else { Err(UnusableUpdate::Mismatch) }
    }

    fn apply_common(&mut self, change: &CommonChange) {
        if let Some(settings) = &change.settings {
            let old = std::mem::replace(self, Record::clone(settings));
            parts::copy_attachments(self, &old);
            (self.nodes, self.trust.node_keys, self.listed) = (old.nodes, old.trust.node_keys, old.listed);
            (self.clusters, self.index, self.events, self.next_event) =
                (old.clusters, old.index, old.events, old.next_event);
        }
        let listed = self.listed.get_or_insert_default();
        if change.is_whole {
            listed.retain(|id, _| change.listed.contains_key(id));
            self.nodes.retain(|id, _| change.nodes.contains_key(id));
            self.trust.node_keys.retain(|id, _| change.nodes.contains_key(id));
        }
        for (id, entry) in &change.listed {
            ensure(listed, id, entry.as_ref());
        }
        for (id, node) in &change.nodes {
            ensure(&mut self.nodes, id, node.as_ref().map(|(node, _)| node));
            ensure(&mut self.trust.node_keys, id, node.as_ref().and_then(|(_, key)| key.as_ref()));
        }
    }

    /// Applies the change of the own part alone.
    pub fn apply_own(&mut self, change: &OwnChange) {
        self.clusters.retain(|id, _| change.held.contains(id));
        for (id, cluster) in &change.part.clusters {
            ensure(&mut self.clusters, id, Some(cluster));
        }
        parts::copy_attachments(self, &change.part);
        let last = self.events.back().map(|event| event.sequence);
        self.events.extend(change.part.events.iter().filter(|event| Some(event.sequence) > last).cloned());
        self.events.drain(..self.events.len().saturating_sub(OWN_EVENTS_MAX));
    }
}

/// Writes only a value that differs, so that a repeated change wakes no task.
fn ensure<K: Ord + Clone, V: Clone + PartialEq>(map: &mut SharedMap<K, V>, key: &K, value: Option<&V>) {
    match value {
        _ if map.get(key) == value => {}
        Some(value) => drop(map.insert(key.clone(), value.clone())),
        None => drop(map.remove(key)),
    }
}
