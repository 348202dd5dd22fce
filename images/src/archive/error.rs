//! The reasons why a file cannot be imported. The messages leave out the file's name, which may be that of an upload.

use crate::ingest::LayerError;
use crate::manifest::ManifestError;
use crate::store::StoreError;
use std::io;

const HOW_TO_SAVE: &str = "create one with `docker save IMAGE -o FILE` or `skopeo copy SOURCE oci-archive:FILE`";

#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("cannot read the archive")]
    Read(#[source] io::Error),
    #[error("the archive is not a regular file; {HOW_TO_SAVE}")]
    NotAFile,
    #[error("the file is not a tar archive, plain or compressed with gzip or zstd; {HOW_TO_SAVE}")]
    NotTar,
    #[error("the archive is truncated or damaged; save or copy it again")]
    Truncated,
    #[error("the archive holds a file system, as `docker export` writes it; expected an image: {HOW_TO_SAVE}")]
    FileSystem,
    #[error("the archive has neither `index.json` nor `manifest.json` with an image; {HOW_TO_SAVE}")]
    NoImage,
    #[error("the archive holds several images ({}); expected one: save only the image that you need", names.join(", "))]
    SeveralImages { names: Vec<String> },
    #[error("the archive lacks `{name}`, which its image needs; save the image again, for this node's architecture")]
    MissingPart { name: String },
    #[error("cannot decompress the archive")]
    Decompress(#[source] LayerError),
    #[error("cannot import layer {number} of the image")]
    Layer {
        /// The lowest layer is 1.
        number: usize,
        #[source]
        source: LayerError,
    },
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Store(#[from] StoreError),
}
