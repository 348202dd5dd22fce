//! Finds the directory's clusters by name. An outdated index is never used: the look-up then reads all clusters.

use crate::ids::ClusterId;
use crate::shared_map::SharedMap;

#[derive(Clone, Default)]
pub struct NameIndex<C> {
    /// The clusters as they were indexed.
    indexed: SharedMap<ClusterId, C>,
    ids: SharedMap<String, Vec<ClusterId>>,
}

type NamesOf<C> = fn(&C) -> Vec<&str>;

fn key_of(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

impl<C> NameIndex<C> {
    pub(super) fn follow(&mut self, clusters: &SharedMap<ClusterId, C>, names_of: NamesOf<C>) {
        let before = std::mem::replace(&mut self.indexed, clusters.clone());
        for id in clusters.changed_since(&before) {
            let [old, new] = [&before, clusters].map(|all| all.get(&id).map(names_of).unwrap_or_default());
            if old == new {
                continue;
            }
            let removed = old.into_iter().map(|name| (name, None));
            for (name, added) in removed.chain(new.into_iter().map(|name| (name, Some(id)))) {
                let mut ids = self.ids.remove(&key_of(name)).unwrap_or_default();
                ids.retain(|other| *other != id);
                ids.extend(added);
                ids.sort_unstable();
                if !ids.is_empty() {
                    self.ids.insert(key_of(name), ids);
                }
            }
        }
    }

    pub(super) fn find<'a>(
        &self,
        clusters: &'a SharedMap<ClusterId, C>,
        names_of: NamesOf<C>,
        name: &str,
    ) -> Vec<(ClusterId, &'a C)> {
        let key = key_of(name);
        if self.indexed.same_as(clusters) {
            return self.ids.get(&key).into_iter().flatten().filter_map(|id| Some((*id, clusters.get(id)?))).collect();
        }
        let all = clusters.iter().map(|(id, cluster)| (*id, cluster));
        all.filter(|(_, cluster)| names_of(cluster).into_iter().any(|name| key_of(name) == key)).collect()
    }
}

/// An index adds nothing to the content of its directory.
impl<C> PartialEq for NameIndex<C> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<C> Eq for NameIndex<C> {}

impl<C> std::fmt::Debug for NameIndex<C> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} names", self.ids.len())
    }
}
