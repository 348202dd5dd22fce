//! Writes a layer into the store: decompresses it within the limits, checks its digests, and compresses it with zstd.
//! The entries of the tar are checked later, when an image is unpacked.

use crate::contents::Layer;
use crate::digest::{Digest, Hashing};
use crate::limits::{EXPANSION_MAX, IMAGE_BYTES_MAX, calc_expanded_bytes_max};
use crate::progress::Progress;
use crate::store::{Store, StoreError, Temporary, cannot};
use crate::stored_layer::{BLOCK_BYTES, ZSTD_LEVEL, size_frame};
use std::fs::File;
use std::io::{self, BufReader, Cursor, Read, Write};
use std::os::unix::fs::FileExt;

#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the data is damaged or incomplete; expected a tar, plain or compressed with gzip or zstd")]
    Unreadable(#[source] io::Error),
    #[error("the data has the digest {found}, but the manifest expects {expected}; push or save the image again")]
    WrongDigest { expected: Digest, found: Digest },
    #[error("the uncompressed data has the digest {found}, but the image expects the diff_id {expected}")]
    WrongDiffId { expected: Digest, found: Digest },
    #[error(
        "{compressed_bytes} bytes unpack to more than {EXPANSION_MAX} times their size, which is the limit; \
         build the image without large empty files"
    )]
    Bomb { compressed_bytes: u64 },
    #[error("the image unpacks to more than {} GiB, which is the limit; use a smaller image", IMAGE_BYTES_MAX >> 30)]
    ImageTooLarge,
    #[error("the data does not have the expected {expected_bytes} bytes")]
    WrongSize { expected_bytes: u64 },
}

/// A layer as a registry or an archive holds it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Blob {
    /// An old `docker save` archive has none.
    pub digest: Option<Digest>,
    pub bytes: u64,
    pub diff_id: Digest,
}

/// Stores the blob that `input` yields. `room_bytes` is the part of [`IMAGE_BYTES_MAX`] that lower layers have left.
pub(crate) fn ingest_blob(
    store: &Store,
    blob: Blob,
    input: impl Read,
    room_bytes: u64,
    progress: &Progress,
) -> Result<Layer, LayerError> {
    let mut compressed = Hashing::new(progress.track(input.take(blob.bytes.saturating_add(1))));
    let expanded_bytes_max = calc_expanded_bytes_max(blob.bytes);
    let bytes_max = expanded_bytes_max.min(room_bytes);
    let written = decompress(&mut compressed)
        .map_err(|error| unreadable(error, progress))
        .and_then(|tar| NewLayer::write(store, tar, bytes_max, progress));
    let layer = match written {
        Err(LayerError::WrongSize { .. }) if bytes_max == room_bytes => return Err(LayerError::ImageTooLarge),
        Err(LayerError::WrongSize { .. }) => return Err(LayerError::Bomb { compressed_bytes: blob.bytes }),
        written => written?,
    };
    if compressed.read_bytes() != blob.bytes {
        return Err(LayerError::WrongSize { expected_bytes: blob.bytes });
    }
    match (blob.digest, compressed.digest()) {
        (Some(expected), found) if expected != found => Err(LayerError::WrongDigest { expected, found }),
        _ => layer.publish(store, blob.diff_id),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    Plain,
    Gzip,
    Zstd,
}

impl Compression {
    /// Goes by the first four bytes, because tools write wrong media types and old archives have none.
    pub fn detect(start: &[u8]) -> Self {
        match start {
            [0x1f, 0x8b, 8, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            _ => Self::Plain,
        }
    }
}

/// The result ends only when `input` has ended.
pub(crate) fn decompress<'a>(mut input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut start = Vec::new();
    input.by_ref().take(4).read_to_end(&mut start)?;
    let compression = Compression::detect(&start);
    let whole = BufReader::with_capacity(BLOCK_BYTES, Cursor::new(start).chain(input));
    Ok(match compression {
        Compression::Plain => Box::new(whole),
        // Layers in the eStargz format consist of many gzip members.
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(whole)),
        Compression::Zstd => Box::new(zstd::Decoder::with_buffer(whole)?),
    })
}

/// Copies `input` to its end. Fails with `WrongSize` as soon as it exceeds `bytes_max`.
pub(crate) fn copy_bounded(
    mut input: impl Read,
    mut output: impl Write,
    output_name: &Temporary,
    bytes_max: u64,
    progress: &Progress,
) -> Result<u64, LayerError> {
    let mut block = vec![0; BLOCK_BYTES];
    let mut bytes = 0;
    while !progress.is_cancelled() {
        let count = match input.read(&mut block) {
            Ok(0) => return Ok(bytes),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            count => count.map_err(|error| unreadable(error, progress))?,
        };
        bytes += count as u64;
        if bytes > bytes_max {
            return Err(LayerError::WrongSize { expected_bytes: bytes_max });
        }
        output.write_all(&block[..count]).map_err(cannot("write", &output_name.0))?;
    }
    Err(StoreError::Cancelled.into())
}

/// A tracked reader reports a cancel as a read error.
fn unreadable(error: io::Error, progress: &Progress) -> LayerError {
    if progress.is_cancelled() { StoreError::Cancelled.into() } else { LayerError::Unreadable(error) }
}

/// A layer in a temporary file.
pub(crate) struct NewLayer {
    temporary: Temporary,
    file: File,
    pub found: Layer,
}

impl NewLayer {
    pub fn write(store: &Store, tar: impl Read, bytes_max: u64, progress: &Progress) -> Result<Self, LayerError> {
        let (temporary, mut file) = store.temporary_file()?;
        let path = temporary.0.clone();
        let failed = cannot("write", &path);
        // The size is known only at the end.
        file.write_all(&size_frame(0)).map_err(&failed)?;
        let mut encoder = zstd::Encoder::new(file, ZSTD_LEVEL).map_err(&failed)?;
        let mut tar = Hashing::new(tar);
        let bytes = copy_bounded(&mut tar, &mut encoder, &temporary, bytes_max, progress)?;
        let file = encoder.finish().map_err(&failed)?;
        file.write_all_at(&size_frame(bytes), 0).map_err(&failed)?;
        Ok(Self { temporary, file, found: Layer { diff_id: tar.digest(), bytes } })
    }

    /// Two threads may publish the same layer. The second file then replaces an equal one.
    pub fn publish(self, store: &Store, expected: Digest) -> Result<Layer, LayerError> {
        if self.found.diff_id != expected {
            return Err(LayerError::WrongDiffId { expected, found: self.found.diff_id });
        }
        self.file.sync_all().map_err(cannot("sync", &self.temporary.0))?;
        self.temporary.publish(&store.layer_path(expected))?;
        Ok(self.found)
    }
}
