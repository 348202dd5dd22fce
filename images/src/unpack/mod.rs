//! Flattens the layers of an image into its root directory, and publishes that directory when it is durable.

mod error;
mod layer;
mod tree;

pub use error::{EntryError, UnpackError};

use crate::digest::Digest;
use crate::limits::{IMAGE_BYTES_MAX, LAYERS_MAX};
use crate::progress::Progress;
use crate::store::{Store, StoreError, Work, cannot};
use crate::stored_layer::StoredLayer;
use std::path::PathBuf;
use tree::Tree;

impl Store {
    /// Returns the image's root, and unpacks it first if it is missing. `layers` are `diff_id`s, the lowest first. Blocks.
    ///
    /// All files belong to the caller. Their mode is 0755 or 0644. Devices, pipes and extended attributes are left out.
    pub fn ensure_root(&self, image: Digest, layers: &[Digest], progress: &Progress) -> Result<PathBuf, UnpackError> {
        let _hold = self.hold();
        let _claim = self.claim(Work::Unpack(image), progress)?;
        if let Some(root) = self.root(image) {
            return Ok(root);
        }
        if layers.len() > LAYERS_MAX {
            return Err(UnpackError::TooManyLayers { found: layers.len() });
        }
        let total_bytes =
            layers.iter().map(|layer| Ok(StoredLayer::open(self, *layer)?.bytes)).sum::<Result<u64, StoreError>>()?;
        if total_bytes > IMAGE_BYTES_MAX {
            return Err(UnpackError::ImageTooLarge);
        }
        progress.add_total(total_bytes);

        let temporary = self.temporary()?;
        let mut tree = Tree::create(&temporary.0, progress).map_err(cannot("create", &temporary.0))?;
        for &diff_id in layers {
            let mut stored = StoredLayer::open(self, diff_id)?;
            let applied = layer::apply(&mut tree, diff_id, &mut stored, progress);
            if progress.is_cancelled() {
                return Err(StoreError::Cancelled.into());
            }
            // Also after a failure: a damaged copy must not be blamed on the image.
            stored.verify(progress)?;
            applied?;
        }
        tree.sync().map_err(cannot("sync", &temporary.0))?;

        let root = self.root_path(image);
        let _publishing = self.claim(Work::Publish(image), progress)?;
        temporary.publish(&root)?;
        Ok(root)
    }
}
