//! Removes the roots and layers that no image needs any more.

use crate::digest::Digest;
use crate::store::{LAYER_SUFFIX, LAYERS, ROOTS, Store, StoreError, cannot, remove, sync_directory};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Freed {
    pub roots: usize,
    pub layers: usize,
    /// Disk space, approximately.
    pub bytes: u64,
    /// The store was held, so nothing was removed. Call again later.
    pub was_held: bool,
}

impl Store {
    /// Keeps these images, each given with its `diff_id`s, and removes all other roots and layers. Blocks.
    ///
    /// The caller must name every image whose root is still mounted somewhere.
    pub fn retain(&self, images: &[(Digest, Vec<Digest>)]) -> Result<Freed, StoreError> {
        let kept_layers: BTreeSet<_> = images.iter().flat_map(|(_, layers)| layers).collect();
        let mut doomed = Vec::new();
        let holds = self.lock_holds();
        if *holds > 0 {
            return Ok(Freed { was_held: true, ..Freed::default() });
        }
        let (mut roots, mut layers) = (self.list(ROOTS, "")?, self.list(LAYERS, LAYER_SUFFIX)?);
        roots.retain(|root| images.iter().all(|(image, _)| image != root));
        layers.retain(|layer| !kept_layers.contains(layer));
        let root_paths = roots.iter().map(|root| self.root_path(*root));
        let renamed = root_paths.chain(layers.iter().map(|layer| self.layer_path(*layer))).try_for_each(|path| {
            let temporary = self.temporary()?;
            fs::rename(&path, &temporary.0).map_err(cannot("remove", &path))?;
            doomed.push(temporary);
            Ok(())
        });
        // Deleting takes long, and new work need not wait for it.
        drop(holds);

        // Without this sync, a power cut could bring back the name of a half-deleted root.
        if let Some(root) = roots.first() {
            self.root_path(*root).parent().map_or(Ok(()), sync_directory)?;
        }
        renamed?;
        let mut freed = Freed { roots: roots.len(), layers: layers.len(), ..Freed::default() };
        for temporary in doomed {
            freed.bytes += measure(&temporary.0);
            remove(&temporary.0).map_err(cannot("remove", &temporary.0))?;
        }
        Ok(freed)
    }
}

/// The disk space of a tree. The names of a hard-linked file share its space.
fn measure(path: &Path) -> u64 {
    let Ok(found) = fs::symlink_metadata(path) else { return 0 };
    if !found.is_dir() {
        return found.blocks() * 512 / found.nlink().max(1);
    }
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    found.blocks() * 512 + entries.map(|entry| measure(&entry.path())).sum::<u64>()
}
