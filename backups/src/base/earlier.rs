//! What a backup can take over: the slices of the last backup, and the drafts of attempts since then.

use crate::base_format::manifest::Slice;
use crate::base_format::pack::{PackId, Packs};
use crate::catalog::Catalog;
use crate::error::{Result, if_intact};
use crate::repository::Archive;
use crate::work::each;
use pgstead_types::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The path and the offset of a slice.
pub type Part = (String, u64);

/// The slices that were complete with one pack. After an interruption the next backup takes them over.
#[derive(Serialize, Deserialize)]
pub struct Draft {
    pub slices: Vec<Slice>,
    pub packs: Packs,
}

#[derive(Default)]
pub struct Earlier {
    pub slices: BTreeMap<Part, Slice>,
    /// These slices may be from WAL that a failover has abandoned. Only their hashes say what is equal.
    pub drafted: BTreeSet<Part>,
    /// Only these may be used again.
    pub packs: Packs,
}

impl Earlier {
    pub fn read(archive: &Archive, catalog: &Catalog) -> Result<Self> {
        let (mut earlier, mut sources) = (Self::default(), Vec::new());
        if let Some(contents) = catalog.backups.last().map(|last| &last.manifest.contents)
            && catalog.has_pack(contents.index.pack, Bytes(contents.index.to))
            && let Some(index) = if_intact(contents.read_index(archive))?
        {
            sources.push(Draft { slices: index.slices, packs: contents.packs.clone() });
        }
        let part = |slice: &Slice| (slice.path.clone(), slice.offset);
        let drafts: Vec<_> = catalog.drafts().collect();
        for draft in each(&drafts, |(name, _)| if_intact(archive.get_json::<Draft>(name)))?.into_iter().flatten() {
            earlier.drafted.extend(draft.slices.iter().map(part));
            sources.push(draft);
        }
        for Draft { slices, packs } in sources {
            earlier.slices.extend(slices.into_iter().map(|slice| (part(&slice), slice)));
            earlier.packs.extend(packs);
        }
        let mut used = BTreeMap::<PackId, u64>::new();
        for frame in earlier.slices.values().flat_map(Slice::frames) {
            *used.entry(frame.pack).or_default() += frame.to - frame.from;
        }
        let going = catalog.going_names();
        // A few pages that never change must not keep a whole pack for ever.
        earlier.packs.retain(|id, size| {
            used.get(id).is_some_and(|used| used * 4 >= size.0)
                && catalog.has_pack(*id, *size)
                && !going.contains(&id.name())
        });
        Ok(earlier)
    }
}
