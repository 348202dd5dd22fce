//! Copies the files of a running Postgres into packs. Every page is read; only a page whose hash is new is checked and stored.

use super::files::{self, open_plain, unless_removed};
use super::manifest::{Contents, EXTENT, Hashes, Index, Layer, Slice, all_pages};
use super::pack::{PackId, Packer, Packs};
use super::pages::{PAGE, is_intact};
use crate::catalog::Catalog;
use crate::error::{Error, Result, if_intact};
use crate::pace::Pace;
use crate::repository::{Archive, json};
use crate::work::{self, Progress};
use pgstead_types::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;
use twox_hash::XxHash3_64;

const SLICE: usize = 32 * EXTENT;
/// A pack is stored after the slice that fills it to here.
const PACK_SIZE: Bytes = Bytes(16 << 20);
/// An extent with more is stored whole again: a restore reads each layer.
const LAYERS_MAX: usize = 9;
/// A page that Postgres is writing can be read half old and half new. It is read again so often, with this pause.
const TORN_READS_MAX: usize = 300;
const TORN_PAUSE: Duration = Duration::from_millis(10);

/// What a backup may take over from earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reuse {
    UnchangedPages,
    Nothing,
}

/// The slices that were complete with one pack. After an interruption the next backup takes them over.
#[derive(Serialize, Deserialize)]
struct Draft {
    slices: Vec<Slice>,
    packs: Packs,
}

/// What is in the repository already.
#[derive(Default)]
struct Earlier {
    slices: BTreeMap<(String, u64), Slice>,
    /// Only these may be used again.
    packs: Packs,
}

impl Earlier {
    fn read(archive: &Archive) -> Result<Self> {
        let (catalog, mut earlier) = (Catalog::read(archive)?, Self::default());
        let mut sources = Vec::new();
        if let Some(contents) = catalog.backups.last().map(|last| &last.manifest.contents)
            && catalog.has_pack(contents.index.pack, Bytes(contents.index.to))
            && let Some(index) = if_intact(contents.read_index(archive))?
        {
            sources.push(Draft { slices: index.slices, packs: contents.packs.clone() });
        }
        let drafts: Vec<String> = archive.list("drafts")?.into_keys().collect();
        sources.extend(work::each(&drafts, |name| if_intact(archive.get_json(name)))?.into_iter().flatten());
        for Draft { slices, packs } in sources {
            earlier.slices.extend(slices.into_iter().map(|slice| ((slice.path.clone(), slice.offset), slice)));
            earlier.packs.extend(packs);
        }
        let mut used = BTreeMap::<PackId, u64>::new();
        for frame in earlier.slices.values().flat_map(Slice::frames) {
            *used.entry(frame.pack).or_default() += frame.to - frame.from;
        }
        // A few pages that never change must not keep a whole pack for ever.
        earlier.packs.retain(|id, size| {
            used.get(id).is_some_and(|used| used * 4 >= size.0)
                && catalog.has_pack(*id, *size)
                && !catalog.is_going(&id.name())
        });
        Ok(earlier)
    }
}

/// Call it between `pg_backup_start` and `pg_backup_stop`. The result is no backup before it is published.
pub fn copy(archive: &Archive, root: &Path, reuse: Reuse, progress: &Progress) -> Result<Contents> {
    let earlier = if reuse == Reuse::Nothing { Earlier::default() } else { Earlier::read(archive)? };
    let found = files::find(root)?;
    progress.begin(Bytes(found.files.iter().map(|(_, size)| size.0).sum()));
    let parts = found
        .files
        .iter()
        .flat_map(|(path, size)| (0..size.0.max(1)).step_by(SLICE).map(move |offset| (path.clone(), offset)));
    let pace = &Pace::new();
    let copied = work::share(&parts.collect::<Vec<_>>(), |queue| {
        let (packer, seed) = (Packer::new(archive), archive.repository.key.hash_seed());
        Copier { archive, root, earlier: &earlier, progress, pace, packer, seed }.run(queue)
    })?;

    let (mut index, mut packer) = (Index { folders: found.folders, slices: Vec::new() }, Packer::new(archive));
    for Draft { slices, packs } in copied {
        index.slices.extend(slices);
        packer.stored.extend(packs);
    }
    let frame = packer.add(&json(&index));
    packer.flush()?;
    let mut packs = packer.stored;
    let written = Bytes(packs.values().map(|size| size.0).sum());
    packs.extend(
        index.slices.iter().flat_map(Slice::frames).filter_map(|frame| earlier.packs.get_key_value(&frame.pack)),
    );
    Ok(Contents { index: frame, packs, size: Bytes(index.slices.iter().map(|slice| slice.length).sum()), written })
}

/// One thread of a copy.
struct Copier<'a> {
    archive: &'a Archive,
    root: &'a Path,
    earlier: &'a Earlier,
    progress: &'a Progress,
    pace: &'a Pace,
    packer: Packer<'a>,
    seed: u64,
}

impl Copier<'_> {
    fn run(mut self, queue: &mut dyn Iterator<Item = &(String, u64)>) -> Result<Draft> {
        let (mut slices, mut fresh, mut buffer) = (Vec::new(), Vec::new(), vec![0; EXTENT]);
        for part in queue {
            fresh.extend(self.slice(part, &mut buffer)?);
            if self.packer.filled() >= PACK_SIZE {
                self.flush(&fresh)?;
                slices.append(&mut fresh);
            }
        }
        self.flush(&fresh)?;
        slices.append(&mut fresh);
        Ok(Draft { slices, packs: self.packer.stored })
    }

    fn flush(&mut self, slices: &[Slice]) -> Result<()> {
        let Some(id) = self.packer.flush()? else { return Ok(()) };
        let slices = slices.iter().filter(|slice| slice.frames().any(|frame| frame.pack == id)).cloned().collect();
        self.archive.put(
            &format!("drafts/{:016X}", id.0),
            &json(&Draft { slices, packs: [(id, self.packer.stored[&id])].into() }),
        )
    }

    /// `None` where Postgres has removed this part of the file.
    fn slice(&mut self, part: &(String, u64), buffer: &mut [u8]) -> Result<Option<Slice>> {
        let (path, offset, earlier) = (part.0.as_str(), part.1, self.earlier);
        let opened = open_plain(&self.root.join(path)).and_then(|file| Ok((file.metadata()?.len(), file)));
        let opened = unless_removed(self.root, path, opened)?.filter(|(size, _)| offset == 0 || *size > offset);
        let Some((size, file)) = opened else { return Ok(None) };
        let (source, length) =
            (Source { file, path, first_block: files::first_block(path) }, SLICE.min((size - offset) as usize));

        let before = earlier.slices.get(part);
        let known = match before.map(|slice| &slice.hashes) {
            Some(Hashes::Inline(hashes)) => hashes.clone(),
            // They only spare work, so a pack that cannot be read costs space and nothing else.
            Some(Hashes::Packed(frame)) => frame.read(self.archive).unwrap_or_default(),
            None => Vec::new(),
        };
        let (mut hashes, mut extents) = (Vec::new(), Vec::new());
        for begin in (0..length).step_by(EXTENT) {
            let (data, at) = (&mut buffer[..EXTENT.min(length - begin)], offset + begin as u64);
            source.read(data, at)?;
            let mut changed = 0;
            for (number, page) in data.chunks_mut(PAGE).enumerate() {
                let mut hash = self.hash(page);
                if known.get(hashes.len()..hashes.len() + hash.len()) != Some(&hash) {
                    changed |= 1 << number;
                    if source.ensure_intact(page, at + (number * PAGE) as u64, self.progress)? {
                        hash = self.hash(page);
                    }
                }
                hashes.extend(hash);
            }
            let layers = before.and_then(|slice| slice.extents.get(extents.len()));
            extents.push(self.store(data, changed, layers.map_or(&[], Vec::as_slice)));
            self.progress.add(data.len() as u64)?;
            self.pace.give_way(self.progress);
        }
        let hashes = match before.map(|slice| &slice.hashes) {
            _ if length <= EXTENT => Hashes::Inline(hashes),
            Some(Hashes::Packed(frame)) if hashes == known && earlier.packs.contains_key(&frame.pack) => {
                Hashes::Packed(*frame)
            }
            _ => Hashes::Packed(self.packer.add(&hashes)),
        };
        Ok(Some(Slice { path: path.to_string(), offset, length: length as u64, hashes, extents }))
    }

    fn hash(&self, page: &[u8]) -> [u8; 8] {
        XxHash3_64::oneshot_with_seed(self.seed, page).to_le_bytes()
    }

    /// The layers of an extent: the earlier ones with the changed pages on top, or one new one.
    fn store(&mut self, data: &[u8], changed: u128, earlier: &[Layer]) -> Vec<Layer> {
        let all = all_pages(data.len());
        let is_usable =
            !earlier.is_empty() && earlier.iter().all(|layer| self.earlier.packs.contains_key(&layer.frame.pack));
        if is_usable && changed == 0 {
            return earlier.to_vec();
        }
        let patched: u32 = earlier.iter().skip(1).map(|layer| layer.pages.count_ones()).sum();
        if !is_usable || earlier.len() >= LAYERS_MAX || patched + changed.count_ones() >= all.count_ones() {
            return vec![Layer { frame: self.packer.add(data), pages: all }];
        }
        let pages = data.chunks(PAGE).enumerate().filter(|(number, _)| changed >> number & 1 == 1);
        let frame = self.packer.add(&pages.map(|(_, page)| page).collect::<Vec<_>>().concat());
        [earlier, &[Layer { frame, pages: changed }]].concat()
    }
}

/// A file that Postgres may be writing.
struct Source<'a> {
    file: File,
    path: &'a str,
    first_block: Option<u64>,
}

impl Source<'_> {
    /// What was truncated meanwhile reads as zeros; replay truncates it too.
    fn read(&self, into: &mut [u8], offset: u64) -> Result<()> {
        let mut filled = 0;
        while filled < into.len() {
            match self
                .file
                .read_at(&mut into[filled..], offset + filled as u64)
                .map_err(Error::file("read", self.path.as_ref()))?
            {
                0 => break,
                count => filled += count,
            }
        }
        into[filled..].fill(0);
        Ok(())
    }

    /// Reads a page again until its checksum is right. Whether that was needed.
    fn ensure_intact(&self, page: &mut [u8], offset: u64, progress: &Progress) -> Result<bool> {
        let Some(block) = self.first_block.map(|first| first + offset / PAGE as u64) else { return Ok(false) };
        for again in 0..TORN_READS_MAX {
            if is_intact(page, block) {
                return Ok(again > 0);
            }
            progress.pause(TORN_PAUSE);
            progress.check()?;
            self.read(page, offset)?;
        }
        Err(Error::Corrupt { path: self.path.to_string(), block })
    }
}
