//! The reasons why an image cannot be unpacked.

use crate::digest::Digest;
use crate::limits::{ENTRIES_MAX, EXPANSION_MAX, IMAGE_BYTES_MAX, LAYERS_MAX};
use crate::store::StoreError;
use std::io;

/// Linux' `PATH_MAX`, less the NUL.
pub(super) const PATH_BYTES_MAX: usize = 4095;

/// Removing a tree takes a stack frame and a file descriptor for each level.
pub(super) const DEPTH_MAX: usize = 100;

#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the image has {found} layers; expected at most {LAYERS_MAX}")]
    TooManyLayers { found: usize },
    #[error("the image unpacks to more than {} GiB, which is the limit; use a smaller image", IMAGE_BYTES_MAX >> 30)]
    ImageTooLarge,
    #[error("layer {layer} is not a valid tar; build the image again")]
    InvalidTar {
        layer: Digest,
        #[source]
        source: io::Error,
    },
    #[error("cannot unpack `{name}` of layer {layer}")]
    Entry {
        layer: Digest,
        name: String,
        #[source]
        source: EntryError,
    },
}

#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error("its name or hard link contains `..`; expected a path inside the image")]
    LeavesRoot,
    #[error("its name or link is invalid; expected 1 to {PATH_BYTES_MAX} bytes and at most {DEPTH_MAX} directories")]
    InvalidName,
    #[error("it is a whiteout without a valid name; expected `.wh.` and the name of a file")]
    InvalidWhiteout,
    #[error("it is a hard link to `{target}`, which is not a file of the image")]
    MissingLinkTarget { target: String },
    #[error("the layer ends in the middle of it; build the image again")]
    Truncated,
    #[error("it is a sparse file in the pax format, which is not supported; build the layer without `--sparse`")]
    PaxSparse,
    #[error(
        "sparse files expand the layer more than {EXPANSION_MAX} times, which is the limit; build the image without them"
    )]
    SparseBomb,
    #[error("the image unpacks to more than {} GiB, which is the limit; use a smaller image", IMAGE_BYTES_MAX >> 30)]
    TooManyBytes,
    #[error("the image has more than {ENTRIES_MAX} entries, which is the limit; use a smaller image")]
    TooManyEntries,
    #[error("the image's whiteouts cover the same files again and again; build the image again")]
    TooManyWhiteouts,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<rustix::io::Errno> for EntryError {
    fn from(errno: rustix::io::Errno) -> Self {
        Self::Io(errno.into())
    }
}
