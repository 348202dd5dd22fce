//! OCI images on one node's disk: pulled from a registry, imported from an archive, or received from another node.
//!
//! A [`Store`] keeps layers by `diff_id`, and one flattened root directory for each image. All input is treated as hostile, because
//! the daemon runs as root. The crate runs no program of an image, and leaves the choice of images to its caller.

mod archive;
mod base;
mod contents;
mod digest;
mod in_root;
mod ingest;
mod limits;
mod manifest;
mod postgres;
mod progress;
mod reference;
mod registry;
mod retain;
mod store;
mod stored_layer;
mod tar_reader;
mod transfer;
mod unpack;

pub use archive::{ImportError, import_archive};
pub use base::choose_base;
pub use contents::{Contents, Layer, host_architecture};
pub use digest::{Digest, DigestError};
pub use in_root::{list_in_root, read_in_root, resolve_in_root};
pub use ingest::LayerError;
pub use limits::{DELTA_LAYER_BYTES_MAX, ENTRIES_MAX, IMAGE_BYTES_MAX, LAYERS_MAX};
pub use manifest::ManifestError;
pub use postgres::postgres_directories;
pub use progress::Progress;
pub use reference::{Reference, ReferenceError};
pub use registry::{Deadlines, Login, PullError, pull, pull_with_deadlines};
pub use retain::Freed;
pub use store::{Hold, Store, StoreError};
pub use transfer::{ReceiveError, Received, SendError, Sent};
pub use unpack::{EntryError, UnpackError};
