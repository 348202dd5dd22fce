//! The description of an image that a pull or an import returns.

use crate::digest::Digest;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// The digest of the manifest for this architecture. An old `docker save` archive has no manifest: there it is the configuration's.
    pub digest: Digest,
    /// As OCI names it: `amd64`, `arm64`.
    pub architecture: String,
    /// The lowest layer comes first.
    pub layers: Vec<Layer>,
    pub env: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// The digest of the uncompressed tar.
    pub diff_id: Digest,
    /// The size of the uncompressed tar.
    pub bytes: u64,
}

/// This machine's CPU architecture, as OCI names it.
pub fn host_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "loongarch64" => "loong64",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        same => same,
    }
}
