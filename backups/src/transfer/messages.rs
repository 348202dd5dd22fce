//! The messages of a transfer. They pass between nodes of different versions, and are never stored.

use crate::base::files::Found;
use crate::base_format::pages::PAGE;
use crate::error::{Error, Result};
use crate::seal::base64_text;
use serde::{Deserialize, Serialize};
use std::io::Read;
use twox_hash::XxHash3_64;

/// One bit of a `u128` stands for each page of a part.
pub const PART_BYTES: u64 = (128 * PAGE) as u64;
/// The list of twenty million files is smaller.
const UNPACKED_BYTES_MAX: u64 = 1 << 30;

/// The sender's folders and files, compressed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listing(#[serde(with = "base64_text")] Vec<u8>);

impl Listing {
    pub(super) fn of(found: &Found) -> Result<Self> {
        pack(&crate::repository::json(found)).map(Self)
    }

    pub(super) fn read(&self) -> Result<Found> {
        serde_json::from_slice(&unpack(&self.0)?).map_err(unreadable)
    }
}

/// Asks for the pages of these parts that differ from the receiver's.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PagesAsked {
    /// It is new in each attempt, so that no client can prepare two pages with one hash.
    pub(super) seed: u64,
    pub(super) parts: Vec<Part>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Part {
    pub path: String,
    pub offset_bytes: u64,
    /// `None` for a small file, which is taken at its present size. Postgres replaces some of those without a WAL record.
    pub length_bytes: Option<u64>,
    /// Eight bytes for each page that the receiver has, from the part's start.
    #[serde(with = "base64_text")]
    pub hashes: Vec<u8>,
}

/// The head of one part in an answer. The pages in `changed` follow it.
pub(super) struct PartHead {
    /// `None` if Postgres has removed the file.
    pub length_bytes: Option<u32>,
    pub changed: u128,
}

impl PartHead {
    pub fn write(&self, into: &mut Vec<u8>) {
        into.extend(self.length_bytes.unwrap_or(u32::MAX).to_le_bytes());
        into.extend(self.changed.to_le_bytes());
    }

    pub fn read(from: &mut &[u8]) -> Result<Self> {
        let (mut length, mut changed) = ([0; 4], [0; 16]);
        from.read_exact(&mut length).and_then(|()| from.read_exact(&mut changed)).map_err(unreadable)?;
        let length_bytes = Some(u32::from_le_bytes(length)).filter(|length| *length != u32::MAX);
        match u64::from(length_bytes.unwrap_or(0)) <= PART_BYTES {
            true => Ok(Self { length_bytes, changed: u128::from_le_bytes(changed) }),
            false => Err(unreadable("a part is too long")),
        }
    }
}

pub fn hash(seed: u64, page: &[u8]) -> [u8; 8] {
    XxHash3_64::oneshot_with_seed(seed, page).to_le_bytes()
}

pub fn pack(plain: &[u8]) -> Result<Vec<u8>> {
    zstd::bulk::compress(plain, 1)
        .map_err(|error| Error::Refused(format!("cannot compress a part of the copy: {error}")))
}

pub fn unpack(packed: &[u8]) -> Result<Vec<u8>> {
    let mut plain = Vec::new();
    let decoder = zstd::stream::Decoder::with_buffer(packed).map_err(unreadable)?;
    decoder.take(UNPACKED_BYTES_MAX).read_to_end(&mut plain).map_err(unreadable)?;
    Ok(plain)
}

pub fn unreadable(why: impl std::fmt::Display) -> Error {
    Error::Refused(format!("a message of the copy cannot be read: {why}"))
}
