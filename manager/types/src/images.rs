//! The images that members run from.

use crate::ids::NodeId;
use crate::position::Bytes;
pub use crate::software::ContainersSeen;
use crate::software::{Installation, Lacking, SoftwareUsed};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// Every node keeps every image, and every worker's excerpt lists them all.
pub const IMAGES_MAX: usize = 64;

/// An image as it was when it was added. Nothing here changes afterwards, so a moved tag has no effect.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Image {
    /// The name by which specs refer to it.
    pub name: String,
    /// The digest of its manifest, as `sha256:<hex>`.
    pub digest: String,
    /// The registry reference or the file name that it came from, for people only.
    pub source: String,
    pub added_at: WallTime,
    /// The node that pulled it. The other nodes fetch its layers from that node and from each other.
    pub added_on: NodeId,
    /// The CPU architecture as OCI names it, such as `amd64`.
    pub architecture: String,
    /// The lowest layer comes first.
    pub layers: Vec<ImageLayer>,
    /// The directory of Postgres' programs inside the image.
    pub bin_dir: PathBuf,
    /// The image's environment variables that its programs get.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
    pub major: u16,
    /// The full version that its `postgres` prints, such as `17.2`.
    pub version: String,
    pub installation: Installation,
    /// Normalised by [`crate::software::locale_key`]. Empty if the image cannot list them.
    pub locales: BTreeSet<String>,
    pub collation_libraries: CollationLibraries,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ImageLayer {
    /// The digest of the uncompressed layer.
    pub diff_id: String,
    /// The size of the uncompressed layer.
    pub size: Bytes,
}

/// The libraries that sort text. An index that one version has built may be out of order under another.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CollationLibraries {
    /// Such as `glibc 2.36`. `None` for another C library, such as Alpine's musl.
    pub libc: Option<String>,
    /// The major version of the ICU that Postgres is linked with.
    pub icu: Option<String>,
}

impl Image {
    /// The extensions, libraries and locales of `used` that the image does not have.
    pub fn lacks(&self, used: &SoftwareUsed) -> Vec<Lacking> {
        self.installation.lacks(&self.locales, used)
    }

    /// `name@digest`, which is how a backup names its image.
    pub fn pinned_name(&self) -> String {
        format!("{}@{}", self.name, self.digest)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageChange {
    Add(Box<Image>),
    Remove { name: String },
}

impl ContainersSeen {
    /// Why the node cannot run a microVM, if it can run the container around it.
    pub fn vm_refusal(&self) -> Option<String> {
        self.vms.clone().map_or(Some("its node.toml has no [vm] section".to_string()), Result::err)
    }

    /// Why the node cannot run a container, from `image` if one is given. An image that is still on its way is no reason.
    pub fn refusal_of(&self, image: Option<&Image>) -> Option<String> {
        let foreign = image.filter(|image| image.architecture != self.architecture);
        self.refusal.clone().or(foreign.map(|image| {
            format!("image {} is for {}, and the host is {}", image.name, image.architecture, self.architecture)
        }))
    }
}
