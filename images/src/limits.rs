//! The bounds on an image. They keep a hostile image from filling the node's disk or memory.

/// Docker itself builds no deeper image.
pub const LAYERS_MAX: usize = 128;

/// The uncompressed size of all layers of an image. Postgres images with many extensions have 1 to 4 GiB.
pub const IMAGE_BYTES_MAX: u64 = 16 << 30;

/// The files, directories and links of all layers of an image. Each takes an inode, even if it is empty.
pub const ENTRIES_MAX: u64 = 1_000_000;

/// A larger layer or base is sent whole. Each end of a delta needs memory for the base and the layer together.
pub const DELTA_LAYER_BYTES_MAX: u64 = 512 << 20;

/// A manifest, an index or a configuration. The distribution specification expects registries to accept manifests of 4 MiB.
pub(crate) const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

/// Real images have one index above the manifest, and an archive adds a second.
pub(crate) const INDEX_DEPTH_MAX: usize = 4;

/// Programs compress by a factor of 3 to 5, and zeros by 1,000 or more.
pub(crate) const EXPANSION_MAX: u64 = 50;

/// A small layer is mostly tar's padding, which compresses far better than `EXPANSION_MAX`.
const EXPANSION_FREE_BYTES: u64 = 16 << 20;

/// The most that `compressed_bytes` may unpack to.
pub(crate) fn calc_expanded_bytes_max(compressed_bytes: u64) -> u64 {
    compressed_bytes.saturating_mul(EXPANSION_MAX).max(EXPANSION_FREE_BYTES)
}
