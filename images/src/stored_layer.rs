//! Reads a layer of the store, checks it against its name, and removes it if it is damaged.
//!
//! The file has two zstd frames: a skippable frame with the uncompressed size, then the tar. `zstd -d` can read it.

use crate::digest::{Digest, Hashing};
use crate::progress::Progress;
use crate::store::{Store, StoreError, cannot};
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Take};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// The magic number of a skippable frame, and the length of its contents.
const SIZE_FRAME_START: [u8; 8] = [0x50, 0x2a, 0x4d, 0x18, 8, 0, 0, 0];
pub(crate) const SIZE_FRAME_BYTES: u64 = 16;

/// zstd's block size. A cancel is noticed after at most this much data.
pub(crate) const BLOCK_BYTES: usize = 128 << 10;

/// Higher levels take many times longer for a few percent.
pub(crate) const ZSTD_LEVEL: i32 = 3;

pub(crate) fn size_frame(bytes: u64) -> Vec<u8> {
    [SIZE_FRAME_START, bytes.to_le_bytes()].concat()
}

/// The uncompressed tar. Its bytes can be trusted only after [`StoredLayer::verify`].
pub(crate) struct StoredLayer {
    diff_id: Digest,
    path: PathBuf,
    /// Shares its offset with `tar`.
    pub file: File,
    /// The size of the tar.
    pub bytes: u64,
    /// The size of the zstd frame that holds the tar.
    pub compressed_bytes: u64,
    tar: Hashing<Take<zstd::Decoder<'static, BufReader<File>>>>,
    has_failed: bool,
}

impl StoredLayer {
    pub fn open(store: &Store, diff_id: Digest) -> Result<Self, StoreError> {
        let path = store.layer_path(diff_id);
        let mut file = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(StoreError::MissingLayer(diff_id)),
            opened => opened.map_err(cannot("open", &path))?,
        };
        let (mut start, mut size) = ([0; 8], [0; 8]);
        let has_size = file.read_exact(&mut start).and_then(|()| file.read_exact(&mut size)).is_ok();
        let bytes = u64::from_le_bytes(size);
        let file_bytes = file.metadata().map_err(cannot("read", &path))?.len();
        let decoder = file.try_clone().and_then(zstd::Decoder::new).map_err(cannot("read", &path))?;
        // One byte more than expected shows that the size is wrong.
        let tar = Hashing::new(decoder.take(bytes.saturating_add(1)));
        let compressed_bytes = file_bytes.saturating_sub(SIZE_FRAME_BYTES);
        let layer = Self { diff_id, path, file, bytes, compressed_bytes, tar, has_failed: false };
        let is_plausible = has_size && start == SIZE_FRAME_START && bytes <= crate::limits::IMAGE_BYTES_MAX;
        if is_plausible { Ok(layer) } else { Err(layer.discard()) }
    }

    /// Reads the rest of the tar and compares the whole with the `diff_id`.
    pub fn verify(&mut self, progress: &Progress) -> Result<(), StoreError> {
        let mut block = vec![0; BLOCK_BYTES];
        while !self.has_failed && self.read(&mut block).is_ok_and(|count| count > 0) {
            if progress.is_cancelled() {
                return Err(StoreError::Cancelled);
            }
        }
        let is_intact = !self.has_failed && self.tar.read_bytes() == self.bytes && self.tar.digest() == self.diff_id;
        if is_intact { Ok(()) } else { Err(self.discard()) }
    }

    /// The whole tar, verified. The caller has checked that `bytes` fits in memory.
    pub fn load(mut self, progress: &Progress) -> Result<Vec<u8>, StoreError> {
        let mut tar = vec![0; self.bytes as usize];
        for block in tar.chunks_mut(BLOCK_BYTES) {
            if progress.is_cancelled() {
                return Err(StoreError::Cancelled);
            }
            if self.read_exact(block).is_err() {
                break;
            }
        }
        self.verify(progress).map(|()| tar)
    }

    fn discard(&self) -> StoreError {
        // Another thread may have replaced the file with a good copy.
        let is_same = matches!((self.file.metadata(), fs::metadata(&self.path)), (Ok(a), Ok(b)) if a.ino() == b.ino());
        match is_same.then(|| fs::remove_file(&self.path)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                cannot("remove the damaged", &self.path)(error)
            }
            _ => StoreError::DamagedLayer(self.diff_id),
        }
    }
}

impl Read for StoredLayer {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.tar.read(buffer).inspect_err(|_| self.has_failed = true)
    }
}

/// The layer's uncompressed size, if the store has an intact copy.
pub(crate) fn find_intact(store: &Store, diff_id: Digest, progress: &Progress) -> Result<Option<u64>, StoreError> {
    match StoredLayer::open(store, diff_id).and_then(|mut layer| layer.verify(progress).map(|()| layer.bytes)) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(StoreError::MissingLayer(_) | StoreError::DamagedLayer(_)) => Ok(None),
        Err(error) => Err(error),
    }
}
