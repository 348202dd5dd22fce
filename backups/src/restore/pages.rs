//! Which pages of each frame a restore needs, and where they go.

use super::folder::Folder;
use crate::base_format::manifest::{EXTENT, Index, all_pages, page_runs};
use crate::base_format::pack::Frame;
use crate::base_format::pages::PAGE;
use crate::error::{Error, Result};
use pgstead_types::Bytes;
use std::collections::BTreeMap;

pub struct Pages<'a> {
    path: &'a str,
    /// Of the extent in its file.
    offset: u64,
    stored: u128,
    /// Those that no later layer replaces. So frames can be written in any order.
    live: u128,
}

pub fn by_frame(index: &Index) -> BTreeMap<Frame, Pages<'_>> {
    let mut frames = BTreeMap::new();
    for slice in &index.slices {
        for (begin, layers) in (0..slice.length).step_by(EXTENT).zip(&slice.extents) {
            let mut lacking = all_pages((slice.length - begin) as usize);
            for layer in layers.iter().rev() {
                let live = layer.pages & lacking;
                lacking &= !live;
                if live != 0 {
                    frames.insert(
                        layer.frame,
                        Pages { path: &slice.path, offset: slice.offset + begin, stored: layer.pages, live },
                    );
                }
            }
        }
    }
    frames
}

impl Pages<'_> {
    pub fn size(&self) -> Bytes {
        Bytes(u64::from(self.live.count_ones()) * PAGE as u64)
    }

    pub fn write(&self, plain: &[u8], folder: &Folder<'_>) -> Result<()> {
        page_runs(self.live).try_for_each(|run| {
            let begin = (self.stored & !(u128::MAX << run.start)).count_ones() as usize * PAGE;
            let bytes = plain.get(begin..plain.len().min(begin + run.len() * PAGE));
            let bytes = bytes.ok_or_else(|| Error::damaged(self.path, "a frame lacks pages"))?;
            folder.write(self.path, self.offset + (run.start * PAGE) as u64, bytes)
        })
    }
}
