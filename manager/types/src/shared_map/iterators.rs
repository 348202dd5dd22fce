//! The iterators over a shared map's pages. They are named types, so that async code can hold them across an `await`.

use std::sync::Arc;

pub(super) type Page<K, V> = Arc<Vec<(K, Arc<V>)>>;

#[derive(Clone)]
pub struct Iter<'a, K, V> {
    pub(super) pages: std::slice::Iter<'a, Page<K, V>>,
    pub(super) front: std::slice::Iter<'a, (K, Arc<V>)>,
    pub(super) back: std::slice::Iter<'a, (K, Arc<V>)>,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);
    fn next(&mut self) -> Option<Self::Item> {
        if self.front.len() == 0
            && let Some(page) = self.pages.next()
        {
            self.front = page.iter();
        }
        self.front.next().or_else(|| self.back.next()).map(|(key, value)| (key, &**value))
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.back.len() == 0
            && let Some(page) = self.pages.next_back()
        {
            self.back = page.iter();
        }
        self.back.next_back().or_else(|| self.front.next_back()).map(|(key, value)| (key, &**value))
    }
}

#[derive(Clone)]
pub struct Keys<'a, K, V>(pub(super) Iter<'a, K, V>);

impl<'a, K, V> Iterator for Keys<'a, K, V> {
    type Item = &'a K;
    fn next(&mut self) -> Option<&'a K> {
        Some(self.0.next()?.0)
    }
}

impl<K, V> DoubleEndedIterator for Keys<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(self.0.next_back()?.0)
    }
}

#[derive(Clone)]
pub struct Values<'a, K, V>(pub(super) Iter<'a, K, V>);

impl<'a, K, V> Iterator for Values<'a, K, V> {
    type Item = &'a V;
    fn next(&mut self) -> Option<&'a V> {
        Some(self.0.next()?.1)
    }
}

impl<K, V> DoubleEndedIterator for Values<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(self.0.next_back()?.1)
    }
}

pub struct ValuesMut<'a, K, V> {
    pub(super) pages: std::slice::IterMut<'a, Page<K, V>>,
    pub(super) entries: std::slice::IterMut<'a, (K, Arc<V>)>,
}

impl<'a, K: Clone, V: Clone> Iterator for ValuesMut<'a, K, V> {
    type Item = &'a mut V;
    fn next(&mut self) -> Option<&'a mut V> {
        if self.entries.len() == 0 {
            self.entries = Arc::make_mut(self.pages.next()?).iter_mut();
        }
        self.entries.next().map(|(_, value)| Arc::make_mut(value))
    }
}
