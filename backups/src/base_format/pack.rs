//! A pack is one object with many frames: stores charge and wait for each object.

use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::seal::random;
use pgstead_types::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Frames that are closer than this are read with one request.
const GAP_BYTES_MAX: u64 = 256 << 10;
/// Of one request; small enough to keep all threads busy to the end.
const BATCH_BYTES_MAX: u64 = 4 << 20;

/// Random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct PackId(pub u64);

impl PackId {
    pub fn name(self) -> String {
        format!("packs/{:016X}", self.0)
    }
}

/// Packs with their sizes.
pub type Packs = BTreeMap<PackId, Bytes>;

/// A range of bytes in a pack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Frame {
    pub pack: PackId,
    pub from: u64,
    pub to: u64,
}

fn frame_name(archive: &Archive, pack: PackId, from: u64) -> String {
    format!("{}@{from}", archive.path(&pack.name()))
}

impl Frame {
    pub fn read(&self, archive: &Archive) -> Result<Vec<u8>> {
        let mut bytes = archive.get_sealed(&self.pack.name(), Some(self.from..self.to))?;
        archive.repository.key.open(&frame_name(archive, self.pack, self.from), &mut bytes)
    }
}

/// Frames of one pack that one request reads, each with what the reader wants it for.
pub struct Batch<T> {
    pub whole: Frame,
    frames: Vec<(Frame, T)>,
}

impl<T> Batch<T> {
    pub fn group(frames: BTreeMap<Frame, T>) -> Vec<Self> {
        let mut batches: Vec<Self> = Vec::new();
        for (frame, purpose) in frames {
            let is_near = |whole: Frame| {
                whole.pack == frame.pack
                    && frame.from <= whole.to + GAP_BYTES_MAX
                    && frame.to <= whole.from + BATCH_BYTES_MAX
            };
            match batches.last_mut() {
                Some(batch) if is_near(batch.whole) => {
                    batch.whole.to = frame.to;
                    batch.frames.push((frame, purpose));
                }
                _ => batches.push(Self { whole: frame, frames: vec![(frame, purpose)] }),
            }
        }
        batches
    }

    pub fn first(&self) -> Frame {
        self.frames[0].0
    }

    pub fn read(&self, archive: &Archive, mut take: impl FnMut(&T, &[u8]) -> Result<()>) -> Result<()> {
        let Frame { pack, from, to } = self.whole;
        let mut bytes = archive.get_sealed(&pack.name(), Some(from..to))?;
        for (frame, purpose) in &self.frames {
            let name = frame_name(archive, pack, frame.from);
            let sealed = bytes.get_mut((frame.from - from) as usize..(frame.to - from) as usize);
            take(
                purpose,
                &archive.repository.key.open(&name, sealed.ok_or_else(|| Error::damaged(&name, "it is too short"))?)?,
            )?;
        }
        Ok(())
    }
}

/// Fills one pack after the other.
pub struct Packer<'a> {
    archive: &'a Archive,
    id: PackId,
    bytes: Vec<u8>,
    pub stored: Packs,
}

impl<'a> Packer<'a> {
    pub fn new(archive: &'a Archive) -> Self {
        Self { archive, id: PackId(u64::from_le_bytes(random())), bytes: Vec::new(), stored: Packs::new() }
    }

    pub fn add(&mut self, plain: &[u8]) -> Frame {
        let from = self.filled().0;
        self.bytes.append(&mut self.archive.repository.key.seal(&frame_name(self.archive, self.id, from), plain));
        Frame { pack: self.id, from, to: self.filled().0 }
    }

    pub fn filled(&self) -> Bytes {
        Bytes(self.bytes.len() as u64)
    }

    /// Stores the pack and begins another one; `None` if it was empty.
    pub fn flush(&mut self) -> Result<Option<PackId>> {
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let (id, size) = (std::mem::replace(&mut self.id, PackId(u64::from_le_bytes(random()))), self.filled());
        self.archive.put_sealed(&id.name(), std::mem::take(&mut self.bytes))?;
        self.stored.insert(id, size);
        Ok(Some(id))
    }
}
