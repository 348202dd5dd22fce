//! Sends a layer to another node, as a zstd delta against an earlier layer if both nodes have one. The caller carries the bytes.
//!
//! The stream is a header of 48 bytes and one zstd frame. The header has `MAGIC`, the base's `diff_id` (zeros without a base), and
//! the frame's length as a little-endian `u64`.
//!
//! A delta passes through a temporary file on both ends. So no thread holds the memory for a delta while it waits for the network,
//! and two nodes that fetch from each other cannot block each other.

use crate::contents::Layer;
use crate::digest::Digest;
use crate::ingest::{LayerError, NewLayer, copy_bounded};
use crate::limits::{DELTA_LAYER_BYTES_MAX, IMAGE_BYTES_MAX};
use crate::progress::Progress;
use crate::store::{Store, StoreError, Temporary, Work, cannot};
use crate::stored_layer::{BLOCK_BYTES, SIZE_FRAME_BYTES, StoredLayer, ZSTD_LEVEL};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

/// The last byte is the format's version.
const MAGIC: [u8; 8] = *b"pgslayr1";
const NO_BASE: [u8; 32] = [0; 32];
const HEADER_BYTES: u64 = 48;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    pub wire_bytes: u64,
    pub was_delta: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Received {
    pub wire_bytes: u64,
    pub was_delta: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    /// A missing or damaged layer is reported before the first byte is written.
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot send the layer")]
    Write(#[source] io::Error),
}

#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("the delta cannot be applied to layer {base}; ask again without a base")]
    UnusableBase {
        base: Digest,
        #[source]
        source: LayerError,
    },
    #[error("the other node did not send a layer in a known format; run the same version of pgstead on all nodes")]
    UnknownFormat,
    #[error("the layer did not arrive completely; ask again")]
    Interrupted(#[source] io::Error),
    #[error(transparent)]
    Layer(#[from] LayerError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ReceiveError {
    /// Whether the same sender should be asked again for the whole layer.
    pub fn should_retry_without_base(&self) -> bool {
        matches!(self, Self::UnusableBase { .. })
    }
}

impl Store {
    /// Writes the layer to `out`. Blocks. The first byte comes after the layer was verified and the delta was computed.
    ///
    /// The layer is sent whole if this store has no intact `base`, if either exceeds [`DELTA_LAYER_BYTES_MAX`], or if the delta
    /// is no smaller.
    pub fn send_layer(&self, layer: Digest, base: Option<Digest>, mut out: impl Write) -> Result<Sent, SendError> {
        let _hold = self.hold();
        let progress = Progress::new();
        let mut stored = StoredLayer::open(self, layer)?;
        let delta = base.map(|base| self.compute_delta(&mut stored, base, &progress)).transpose()?.flatten();
        stored.verify(&progress)?;

        let (mut file, start, bytes, base) = match &delta {
            Some(delta) if delta.bytes < stored.compressed_bytes => (&delta.file, 0, delta.bytes, base),
            _ => (&stored.file, SIZE_FRAME_BYTES, stored.compressed_bytes, None),
        };
        file.seek(SeekFrom::Start(start)).map_err(cannot("read", &self.layer_path(layer)))?;
        let header = [&MAGIC[..], &base.map_or(NO_BASE, |base| *base.as_bytes()), &bytes.to_le_bytes()].concat();
        let mut stream = BufReader::with_capacity(BLOCK_BYTES, header.as_slice().chain(file.take(bytes)));
        let wire_bytes = io::copy(&mut stream, &mut out).map_err(SendError::Write)?;
        out.flush().map_err(SendError::Write)?;
        Ok(Sent { wire_bytes, was_delta: base.is_some() })
    }

    fn compute_delta(
        &self,
        layer: &mut StoredLayer,
        base: Digest,
        progress: &Progress,
    ) -> Result<Option<Delta>, StoreError> {
        if layer.bytes > DELTA_LAYER_BYTES_MAX || !self.has_layer(base) {
            return Ok(None);
        }
        let _claim = self.claim(Work::Delta, progress)?;
        let Ok(base) = self.load_base(base, progress) else { return Ok(None) };
        // The whole layer can still be sent if the disk is full. The caller's check finds a damaged layer.
        let Ok((name, file)) = self.temporary_file() else { return Ok(None) };
        Ok(encode_delta(layer, &base, &file).ok().map(|bytes| Delta { _name: name, file, bytes }))
    }

    fn load_base(&self, base: Digest, progress: &Progress) -> Result<Vec<u8>, LayerError> {
        let stored = StoredLayer::open(self, base)?;
        if stored.bytes > DELTA_LAYER_BYTES_MAX {
            return Err(LayerError::WrongSize { expected_bytes: DELTA_LAYER_BYTES_MAX });
        }
        Ok(stored.load(progress)?)
    }

    /// Stores the layer that [`Store::send_layer`] wrote. `base` is the base that the sender was asked for. Blocks.
    ///
    /// It reads no further than the layer's stream, and keeps nothing after a failure.
    pub fn receive_layer(
        &self,
        layer: &Layer,
        base: Option<Digest>,
        mut input: impl Read,
        progress: &Progress,
    ) -> Result<Received, ReceiveError> {
        let _hold = self.hold();
        if layer.bytes > IMAGE_BYTES_MAX {
            return Err(LayerError::ImageTooLarge.into());
        }
        progress.add_total(layer.bytes);
        let (used_base, frame_bytes) = read_header(&mut input, base)?;
        // zstd adds less than 1 % to data that it cannot compress.
        if frame_bytes > layer.bytes + layer.bytes / 100 + 1024 {
            return Err(LayerError::WrongSize { expected_bytes: layer.bytes }.into());
        }
        let frame = Exactly(input.take(frame_bytes));
        let outcome = match used_base {
            Some(base) => self.receive_delta(layer, base, frame, progress),
            None => zstd::Decoder::new(frame)
                .map_err(LayerError::Unreadable)
                .and_then(|tar| self.keep(layer, tar, progress))
                .map_err(of_stream),
        };
        outcome.map(|()| Received { wire_bytes: HEADER_BYTES + frame_bytes, was_delta: used_base.is_some() })
    }

    fn receive_delta(
        &self,
        layer: &Layer,
        base: Digest,
        frame: impl Read,
        progress: &Progress,
    ) -> Result<(), ReceiveError> {
        let (name, mut file) = self.temporary_file()?;
        copy_bounded(frame, &file, &name, u64::MAX, progress).map_err(of_stream)?;
        file.rewind().map_err(cannot("read", &name.0))?;

        let _claim = self.claim(Work::Delta, progress)?;
        let applied = self.load_base(base, progress).and_then(|prefix| {
            let mut tar =
                zstd::Decoder::with_ref_prefix(BufReader::new(file), &prefix).map_err(LayerError::Unreadable)?;
            tar.window_log_max(calc_window_log(prefix.len() as u64, layer.bytes)).map_err(LayerError::Unreadable)?;
            // The prefix applies to one frame only.
            self.keep(layer, tar.single_frame(), progress)
        });
        applied.map_err(|source| match source {
            LayerError::Store(error @ (StoreError::Io { .. } | StoreError::Cancelled)) => error.into(),
            source => ReceiveError::UnusableBase { base, source },
        })
    }

    fn keep(&self, layer: &Layer, tar: impl Read, progress: &Progress) -> Result<(), LayerError> {
        let new = NewLayer::write(self, progress.track(tar), layer.bytes, progress)?;
        if new.found.bytes != layer.bytes {
            return Err(LayerError::WrongSize { expected_bytes: layer.bytes });
        }
        new.publish(self, layer.diff_id).map(drop)
    }
}

struct Delta {
    _name: Temporary,
    file: File,
    bytes: u64,
}

/// Returns the delta's length.
fn encode_delta(layer: &mut StoredLayer, base: &[u8], file: &File) -> io::Result<u64> {
    let mut encoder = zstd::Encoder::with_ref_prefix(file, ZSTD_LEVEL, base)?;
    encoder.long_distance_matching(true)?;
    encoder.window_log(calc_window_log(base.len() as u64, layer.bytes))?;
    // With the size known, both ends allocate a buffer of that size instead of the whole window.
    encoder.set_pledged_src_size(Some(layer.bytes))?;
    io::copy(&mut BufReader::with_capacity(BLOCK_BYTES, layer), &mut encoder)?;
    encoder.finish()?.stream_position()
}

/// The window must reach from the layer's end to the base's start. Both are within the limit, so 2^30 is enough.
fn calc_window_log(base_bytes: u64, layer_bytes: u64) -> u32 {
    (base_bytes + layer_bytes).next_power_of_two().ilog2().clamp(20, 30)
}

/// Returns the base that the sender used, and the frame's length.
fn read_header(input: &mut impl Read, asked: Option<Digest>) -> Result<(Option<Digest>, u64), ReceiveError> {
    let (mut magic, mut base, mut length) = ([0; 8], [0; 32], [0; 8]);
    for field in [&mut magic[..], &mut base, &mut length] {
        input.read_exact(field).map_err(ReceiveError::Interrupted)?;
    }
    let used = asked.filter(|asked| *asked.as_bytes() == base);
    if magic != MAGIC || (used.is_none() && base != NO_BASE) {
        return Err(ReceiveError::UnknownFormat);
    }
    Ok((used, u64::from_le_bytes(length)))
}

fn of_stream(error: LayerError) -> ReceiveError {
    match error {
        LayerError::Unreadable(source) => ReceiveError::Interrupted(source),
        LayerError::Store(error) => error.into(),
        other => other.into(),
    }
}

/// Fails if the input ends before the limit.
struct Exactly<R>(io::Take<R>);

impl<R: Read> Read for Exactly<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer)? {
            0 if self.0.limit() > 0 && !buffer.is_empty() => Err(io::ErrorKind::UnexpectedEof.into()),
            count => Ok(count),
        }
    }
}
