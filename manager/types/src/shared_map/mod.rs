//! A sorted map whose copies share their entries, so that a copy of the record costs the same at any size.
//!
//! The entries lie in pages. A change copies the list of pages, one page and one value. Two copies are compared by the addresses of their
//! pages and values, so finding a change does not read the unchanged values.

mod iterators;

pub use iterators::{Iter, Keys, Values, ValuesMut};

use iterators::Page;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// About the square root of the largest maps, which makes a page as cheap to copy as the list of pages.
const PAGE_ENTRIES_MAX: usize = 128;

/// Has the methods, the order and the serialized form of a `BTreeMap`.
pub struct SharedMap<K, V> {
    /// Sorted. No page is empty.
    pages: Arc<Vec<Page<K, V>>>,
    /// A lower bound for each page but the first. A search reads them instead of following a pointer to each page that it passes.
    bounds: Option<Arc<Vec<K>>>,
    len: usize,
}

impl<K, V> SharedMap<K, V> {
    pub fn new() -> Self {
        Self { pages: Arc::default(), bounds: None, len: 0 }
    }
    pub fn len(&self) -> usize {
        self.len
    }
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
    pub fn clear(&mut self) {
        *self = Self::new();
    }
    /// True if one map is an untouched copy of the other. Equal maps of different origins are not the same.
    pub fn same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.pages, &other.pages)
    }
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter { pages: self.pages.iter(), front: Default::default(), back: Default::default() }
    }
    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }
    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter())
    }
}

impl<K: Ord + Clone, V> SharedMap<K, V> {
    /// The page for `key`, and the slot in which the key is or belongs.
    fn locate(&self, key: &K) -> (usize, Result<usize, usize>) {
        let page = self.bounds.as_ref().map_or(0, |bounds| bounds.partition_point(|bound| bound <= key));
        (page, self.pages.get(page).map_or(Err(0), |page| page.binary_search_by(|(held, _)| held.cmp(key))))
    }
    pub fn get_shared(&self, key: &K) -> Option<&Arc<V>> {
        let (page, slot) = self.locate(key);
        slot.ok().map(|slot| &self.pages[page][slot].1)
    }
    pub fn get(&self, key: &K) -> Option<&V> {
        self.get_shared(key).map(|value| &**value)
    }
    pub fn contains_key(&self, key: &K) -> bool {
        self.locate(key).1.is_ok()
    }
    pub fn insert(&mut self, key: K, value: V) -> Option<Arc<V>> {
        self.insert_shared(key, Arc::new(value))
    }

    pub fn insert_shared(&mut self, key: K, value: Arc<V>) -> Option<Arc<V>> {
        let (page, slot) = self.locate(&key);
        let pages = Arc::make_mut(&mut self.pages);
        if pages.is_empty() {
            pages.push(Page::default());
        }
        let entries = Arc::make_mut(&mut pages[page]);
        match slot {
            Ok(slot) => return Some(std::mem::replace(&mut entries[slot].1, value)),
            Err(slot) => entries.insert(slot, (key, value)),
        }
        self.len += 1;
        if entries.len() >= PAGE_ENTRIES_MAX {
            let upper = entries.split_off(PAGE_ENTRIES_MAX / 2);
            Arc::make_mut(self.bounds.get_or_insert_default()).insert(page, upper[0].0.clone());
            pages.insert(page + 1, Arc::new(upper));
        }
        None
    }

    /// The keys that were added, removed or written since `old`, in order. A value counts as written once it was borrowed mutably.
    pub fn changed_since(&self, old: &Self) -> std::vec::IntoIter<K> {
        let mut changed = Vec::new();
        if self.same_as(old) {
            return changed.into_iter();
        }
        let (mut new, mut old) = (Cursor { pages: &self.pages, slot: 0 }, Cursor { pages: &old.pages, slot: 0 });
        loop {
            while let ([ours, new_rest @ ..], [theirs, old_rest @ ..], 0, 0) =
                (new.pages, old.pages, new.slot, old.slot)
                && Arc::ptr_eq(ours, theirs)
            {
                (new.pages, old.pages) = (new_rest, old_rest);
            }
            let (key, order, is_shared) = match (new.entry(), old.entry()) {
                (None, None) => return changed.into_iter(),
                (Some((key, _)), None) => (key, Ordering::Less, false),
                (None, Some((key, _))) => (key, Ordering::Greater, false),
                (Some((ours, value)), Some((theirs, other))) => {
                    (ours.min(theirs), ours.cmp(theirs), ours == theirs && Arc::ptr_eq(value, other))
                }
            };
            if !is_shared {
                changed.push(key.clone());
            }
            if order.is_le() {
                new.advance();
            }
            if order.is_ge() {
                old.advance();
            }
        }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (page, slot) = self.locate(key);
        let slot = slot.ok()?;
        let entries = Arc::make_mut(&mut Arc::make_mut(&mut self.pages)[page]);
        Some(Arc::make_mut(&mut entries[slot].1))
    }

    /// Copies every value that it yields, and marks it as changed.
    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut { pages: Arc::make_mut(&mut self.pages).iter_mut(), entries: Default::default() }
    }

    pub fn into_values(self) -> std::vec::IntoIter<V> {
        self.values().cloned().collect::<Vec<_>>().into_iter()
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (page, slot) = self.locate(key);
        let slot = slot.ok()?;
        let pages = Arc::make_mut(&mut self.pages);
        let (_, value) = Arc::make_mut(&mut pages[page]).remove(slot);
        self.len -= 1;
        let count = pages.len();
        if pages[page].is_empty() {
            pages.remove(page);
        } else if page > 0 && pages[page - 1].len() + pages[page].len() < PAGE_ENTRIES_MAX / 2 {
            let merged = pages.remove(page);
            Arc::make_mut(&mut pages[page - 1]).extend(merged.iter().cloned());
        }
        if pages.len() < count
            && let Some(bounds) = self.bounds.as_mut().filter(|bounds| !bounds.is_empty())
        {
            Arc::make_mut(bounds).remove(page.saturating_sub(1));
        }
        Some(Arc::unwrap_or_clone(value))
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        let gone: Vec<K> = self.iter().filter(|(key, value)| !keep(key, value)).map(|(key, _)| key.clone()).collect();
        for key in &gone {
            self.remove(key);
        }
    }
}

struct Cursor<'a, K, V> {
    pages: &'a [Page<K, V>],
    slot: usize,
}

impl<'a, K, V> Cursor<'a, K, V> {
    fn entry(&self) -> Option<&'a (K, Arc<V>)> {
        self.pages.first().map(|page| &page[self.slot])
    }
    fn advance(&mut self) {
        self.slot += 1;
        if self.slot == self.pages[0].len() {
            (self.pages, self.slot) = (&self.pages[1..], 0);
        }
    }
}

impl<'a, K, V> IntoIterator for &'a SharedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K, V> Clone for SharedMap<K, V> {
    fn clone(&self) -> Self {
        Self { pages: self.pages.clone(), bounds: self.bounds.clone(), len: self.len }
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord + Clone, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.changed_since(other).all(|key| self.get(&key) == other.get(&key))
    }
}

impl<K: Ord + Clone, V: Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Ord + Clone, V> std::ops::Index<&K> for SharedMap<K, V> {
    type Output = V;
    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the caller knows that the map has this key")
    }
}

impl<K: Ord + Clone, V> Extend<(K, V)> for SharedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord + Clone, V> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord + Clone, V, const N: usize> From<[(K, V); N]> for SharedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.iter())
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Deserialize<'de>> Deserialize<'de> for SharedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(BTreeMap::<K, V>::deserialize(from)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests;
