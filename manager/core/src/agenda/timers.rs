//! At most one time for each key, in the order of the times.

use pgstead_types::Tick;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Timers<K> {
    times: BTreeMap<K, Tick>,
    order: BTreeSet<(Tick, K)>,
}

impl<K: Ord + Copy> Timers<K> {
    pub fn new() -> Self {
        Self { times: BTreeMap::new(), order: BTreeSet::new() }
    }

    pub fn len(&self) -> usize {
        self.times.len()
    }

    pub fn set(&mut self, key: K, at: Tick) {
        if let Some(before) = self.times.insert(key, at) {
            self.order.remove(&(before, key));
        }
        self.order.insert((at, key));
    }

    /// Sets the key's time, unless it has an earlier one.
    pub fn set_no_later(&mut self, key: K, at: Tick) {
        if self.times.get(&key).is_none_or(|before| at < *before) {
            self.set(key, at);
        }
    }

    pub fn remove(&mut self, key: K) {
        if let Some(at) = self.times.remove(&key) {
            self.order.remove(&(at, key));
        }
    }

    pub fn next(&self) -> Option<Tick> {
        self.order.first().map(|(at, _)| *at)
    }

    pub fn pop_due(&mut self, now: Tick) -> Option<K> {
        let (_, key) = *self.order.first().filter(|(at, _)| *at <= now)?;
        self.remove(key);
        Some(key)
    }
}
