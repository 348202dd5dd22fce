//! Copies the files of a running Postgres into packs. The WAL says which pages must be read. Of those, only a page whose hash is new
//! is checked and stored.

use super::changes::Changes;
use super::earlier::{Draft, Earlier, Part};
use super::files::{self, Root, unless_removed};
use super::source::{Checked, Source};
use super::vanished::Comparison;
use crate::base_format::manifest::{Contents, EXTENT, Hashes, Index, Layer, Slice, all_pages, page_runs};
use crate::base_format::pack::Packer;
use crate::base_format::pages::{PAGE, last_change};
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::pace::Pace;
use crate::repository::{Archive, json};
use crate::seal::PLAIN_BYTES_MAX;
use crate::work::{self, Progress};
use pgstead_types::{Bytes, Lsn};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use twox_hash::XxHash3_64;

const SLICE: usize = 32 * EXTENT;
/// A pack is stored after the slice that fills it to here.
const PACK_SIZE: Bytes = Bytes(16 << 20);
/// An extent with more is stored whole again: a restore reads each layer.
const LAYERS_MAX: usize = 9;
/// After so many backups that trust the WAL, one reads every page. It finds damage on the disk, and changes that the WAL does not name.
const SPARING_MAX: u32 = 6;

type PageHash = [u8; 8];

/// What a backup may take over from earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reuse {
    UnchangedPages,
    Nothing,
}

/// Call it between `pg_backup_start`, which returns `start`, and `pg_backup_stop`. The result is no backup before it is published.
pub fn copy(archive: &Archive, root: Root<'_>, start: Lsn, reuse: Reuse, progress: &Progress) -> Result<Contents> {
    let catalog = Catalog::read(archive)?;
    let parent = catalog.backups.last().filter(|_| reuse != Reuse::Nothing);
    let changes = match parent.filter(|parent| parent.flaw.is_none()) {
        Some(parent) => Changes::read(archive, &catalog, &parent.manifest, start, progress)?,
        None => None,
    };
    let parent = parent.map(|parent| &parent.manifest.contents);
    let trusted =
        parent.filter(|parent| changes.is_some() && parent.sparing < SPARING_MAX && parent.unlogged_change.is_none());
    // `pg_checksums` changes every page, and writes no WAL. The parent may also be from a member that has none yet.
    let lacks_checksums = files::lacks_checksums(root)?;
    let trusted = trusted.filter(|parent| lacks_checksums || !parent.lacks_checksums);
    let job = &Job {
        lacks_checksums,
        archive,
        root,
        progress,
        pace: Pace::new(),
        seed: archive.repository.key.hash_seed(),
        draft_prefix: catalog.draft_prefix(),
        earlier: if reuse == Reuse::Nothing { Earlier::default() } else { Earlier::read(archive, &catalog)? },
        changes,
        trusts_changes: trusted.is_some(),
        spared_bytes: AtomicU64::new(0),
        zeros: Mutex::default(),
        torn_map: OnceLock::new(),
        unlogged_change: parent
            .and_then(|parent| parent.unlogged_change.clone())
            .map(OnceLock::from)
            .unwrap_or_default(),
    };
    let found = files::find(root)?;
    progress.begin(Bytes(found.files.iter().map(|(_, size)| size.0).sum()));
    let parts = found
        .files
        .iter()
        .flat_map(|(path, size)| (0..size.0.max(1)).step_by(SLICE).map(move |offset| (path.clone(), offset)));
    let copied =
        work::share(&parts.collect::<Vec<_>>(), |queue| Copier { job, packer: Packer::new(archive) }.run(queue))?;

    let (mut index, mut packer) = (Index { folders: found.folders, slices: Vec::new() }, Packer::new(archive));
    for Draft { slices, packs } in copied {
        index.slices.extend(slices);
        packer.stored.extend(packs);
    }
    let vanished = match catalog.good().next_back() {
        Some(last_good) => Comparison {
            archive,
            start,
            index: &index,
            zeros: &job.zeros.lock().unwrap_or_else(PoisonError::into_inner),
            hash_of_zeros: job.hash(&[0; PAGE]),
            changes: job.changes.as_ref(),
            progress,
        }
        .find_vanished(last_good)?,
        None => None,
    };
    let listed = json(&index);
    check_index_size(Bytes(listed.len() as u64))?;
    let frame = packer.add(&listed);
    packer.flush()?;
    let mut packs = packer.stored;
    let written = Bytes(packs.values().map(|size| size.0).sum());
    packs.extend(
        index.slices.iter().flat_map(Slice::frames).filter_map(|frame| job.earlier.packs.get_key_value(&frame.pack)),
    );
    Ok(Contents {
        index: frame,
        packs,
        size: Bytes(index.slices.iter().map(|slice| slice.length).sum()),
        written,
        spared: Bytes(job.spared_bytes.load(Ordering::Relaxed)),
        sparing: trusted.map_or(0, |parent| parent.sparing + 1),
        unlogged_change: job.unlogged_change.get().cloned(),
        torn_map: job.torn_map.get().cloned(),
        lacks_checksums,
        vanished,
    })
}

pub(crate) fn check_index_size(size: Bytes) -> Result<()> {
    match size.0 <= PLAIN_BYTES_MAX {
        true => Ok(()),
        false => Err(Error::Refused(format!(
            "the backup's index has {size}, and a restore reads at most {}; `pgstead backup create --full` gives the smallest index",
            Bytes(PLAIN_BYTES_MAX)
        ))),
    }
}

/// What the threads of a copy share.
struct Job<'a> {
    archive: &'a Archive,
    root: Root<'a>,
    progress: &'a Progress,
    pace: Pace,
    seed: u64,
    draft_prefix: String,
    earlier: Earlier,
    changes: Option<Changes>,
    /// Otherwise every page is read, and `changes` are compared with what is found.
    trusts_changes: bool,
    lacks_checksums: bool,
    spared_bytes: AtomicU64,
    unlogged_change: OnceLock<String>,
    /// The numbers of the pages of zeros within each slice that has any.
    zeros: Mutex<BTreeMap<Part, BTreeSet<usize>>>,
    torn_map: OnceLock<String>,
}

/// One extent of a file. `data` is valid only for the pages that were read.
struct Extent<'a> {
    source: &'a Source<'a>,
    offset: u64,
    data: &'a mut [u8],
    /// At first those of the earlier backup.
    hashes: &'a mut [PageHash],
    /// The pages that the WAL shows to be unchanged.
    untouched: u128,
}

impl Job<'_> {
    fn hash(&self, page: &[u8]) -> PageHash {
        XxHash3_64::oneshot_with_seed(self.seed, page).to_le_bytes()
    }

    /// `whole` has the hashes of the extent's pages that are complete both now and in the last backup.
    fn untouched(&self, source: &Source<'_>, offset: u64, whole: &[PageHash]) -> u128 {
        let Some((changes, (relation, first))) = self.changes.as_ref().zip(source.logged_as(offset)) else { return 0 };
        // Some commands write a page after its record, unseen by checkpoints. The last backup may have come in between.
        let empty = self.hash(&[0; PAGE]);
        let filled = whole.iter().rev().fold(0, |pages, hash| pages << 1 | u128::from(*hash != empty));
        filled & !changes.in_extent(relation, first)
    }

    /// Reads these pages, and returns those of them that are new.
    fn read(&self, extent: &mut Extent<'_>, pages: u128) -> Result<u128> {
        let (mut changed, length) = (0, extent.data.len());
        let offset = |number: usize| extent.offset + (number * PAGE) as u64;
        for run in page_runs(pages) {
            let data = &mut extent.data[run.start * PAGE..length.min(run.end * PAGE)];
            extent.source.read(data, offset(run.start))?;
            for (number, page) in run.zip(data.chunks_mut(PAGE)) {
                let hash = self.hash(page);
                if hash == extent.hashes[number] {
                    continue;
                }
                changed |= 1 << number;
                let checked = extent.source.ensure_intact(page, offset(number), self.progress)?;
                extent.hashes[number] = if checked == Checked::Intact { hash } else { self.hash(page) };
                if checked == Checked::ZeroedMap {
                    self.torn_map.get_or_init(|| extent.source.path.to_string());
                }
                if extent.untouched >> number & 1 == 1
                    && self.changes.as_ref().is_some_and(|changes| changes.covers(last_change(page)))
                {
                    self.unlogged_change
                        .get_or_init(|| format!("page {} of {}", offset(number) / PAGE as u64, extent.source.path));
                }
            }
        }
        Ok(changed)
    }
}

/// One thread of a copy.
struct Copier<'a> {
    job: &'a Job<'a>,
    packer: Packer<'a>,
}

impl Copier<'_> {
    fn run(mut self, queue: &mut dyn Iterator<Item = &Part>) -> Result<Draft> {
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
        self.job.archive.put(
            &format!("{}{:016X}", self.job.draft_prefix, id.0),
            &json(&Draft { slices, packs: [(id, self.packer.stored[&id])].into() }),
        )
    }

    /// `None` where Postgres has removed this part of the file.
    fn slice(&mut self, part: &Part, buffer: &mut [u8]) -> Result<Option<Slice>> {
        let (path, offset, earlier) = (part.0.as_str(), part.1, &self.job.earlier);
        let root = self.job.root;
        let opened = root.files.open(&root.path.join(path)).and_then(|file| Ok((file.size_bytes()?, file)));
        let opened = unless_removed(root, path, opened)?.filter(|(size, _)| offset == 0 || *size > offset);
        let Some((size, file)) = opened else { return Ok(None) };
        let (source, length) =
            (&Source::new(file, path, self.job.lacks_checksums), SLICE.min((size - offset) as usize));

        let before = earlier.slices.get(part);
        let known = match before.map(|slice| &slice.hashes) {
            Some(Hashes::Inline(hashes)) => hashes.clone(),
            // They only spare work, so a pack that cannot be read costs space and nothing else.
            Some(Hashes::Packed(frame)) => frame.read(self.job.archive).unwrap_or_default(),
            None => Vec::new(),
        };
        let in_parent = before.filter(|_| !earlier.drafted.contains(part)).map_or(0, |slice| slice.length as usize);
        let mut hashes: Vec<PageHash> = known.as_chunks().0.to_vec();
        let whole_pages = hashes.len().min(in_parent.min(length) / PAGE);
        hashes.resize(length.div_ceil(PAGE), PageHash::default());
        let mut extents = Vec::new();
        for (begin, hashes) in (0..length).step_by(EXTENT).zip(hashes.chunks_mut(EXTENT / PAGE)) {
            let (data, offset) = (&mut buffer[..EXTENT.min(length - begin)], offset + begin as u64);
            let whole = whole_pages.saturating_sub(begin / PAGE).min(hashes.len());
            let untouched = self.job.untouched(source, offset, &hashes[..whole]);
            let layers = before.and_then(|slice| slice.extents.get(extents.len())).map_or(&[][..], Vec::as_slice);
            extents.push(self.store(Extent { source, offset, data, hashes, untouched }, layers)?);
            self.job.progress.add(data.len() as u64)?;
            self.job.pace.give_way(self.job.progress);
        }
        let empty = self.job.hash(&[0; PAGE]);
        let zeros: BTreeSet<usize> = (0..hashes.len()).filter(|page| hashes[*page] == empty).collect();
        if !zeros.is_empty() {
            self.job.zeros.lock().unwrap_or_else(PoisonError::into_inner).insert(part.clone(), zeros);
        }
        let hashes = hashes.into_flattened();
        let hashes = match before.map(|slice| &slice.hashes) {
            _ if length <= EXTENT => Hashes::Inline(hashes),
            Some(Hashes::Packed(frame)) if hashes == known && earlier.packs.contains_key(&frame.pack) => {
                Hashes::Packed(*frame)
            }
            _ => Hashes::Packed(self.packer.add(&hashes)),
        };
        Ok(Some(Slice { path: path.to_string(), offset, length: length as u64, hashes, extents }))
    }

    /// The layers of an extent: the earlier ones with the changed pages on top, or one new one.
    fn store(&mut self, mut extent: Extent<'_>, earlier: &[Layer]) -> Result<Vec<Layer>> {
        let (job, all) = (self.job, all_pages(extent.data.len()));
        let spared = if job.trusts_changes { extent.untouched } else { 0 };
        let changed = job.read(&mut extent, all & !spared)?;
        let is_usable =
            !earlier.is_empty() && earlier.iter().all(|layer| job.earlier.packs.contains_key(&layer.frame.pack));
        let patched: u32 = earlier.iter().skip(1).map(|layer| layer.pages.count_ones()).sum();
        let is_worn = earlier.len() >= LAYERS_MAX || patched + changed.count_ones() >= all.count_ones();
        if !is_usable || (changed != 0 && is_worn) {
            job.read(&mut extent, spared)?;
            return Ok(vec![Layer { frame: self.packer.add(extent.data), pages: all }]);
        }
        job.spared_bytes.fetch_add(u64::from(spared.count_ones()) * PAGE as u64, Ordering::Relaxed);
        let pages = extent.data.chunks(PAGE).enumerate().filter(|(number, _)| changed >> number & 1 == 1);
        let pages = pages.map(|(_, page)| page).collect::<Vec<_>>().concat();
        let patch = (changed != 0).then(|| Layer { frame: self.packer.add(&pages), pages: changed });
        Ok(earlier.iter().copied().chain(patch).collect())
    }
}
