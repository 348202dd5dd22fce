//! An image, with the clusters that use it and its state on each node.

use crate::images::ContainersByNode;
use crate::schema::ToSchema;
use pgstead_types::ClusterId;
use pgstead_types::images::{ContainersSeen, Image};
use pgstead_types::record::{NodeRecord, Record};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An image that members can run from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageView {
    pub name: String,
    /// The digest of its manifest. It never changes, even if the tag in the registry moves.
    pub digest: String,
    /// The registry reference or the file that it came from.
    pub source: String,
    pub added_at: String,
    /// The CPU architecture as OCI names it, such as `amd64`.
    pub architecture: String,
    /// The major version of its Postgres.
    pub postgres: u16,
    /// The full version of its Postgres, such as `17.2`.
    pub version: String,
    /// The directory of Postgres' programs inside the image.
    pub bin_dir: String,
    /// The uncompressed size of all layers.
    pub size_bytes: u64,
    pub layers: usize,
    /// Each extension with its default version.
    pub extensions: BTreeMap<String, String>,
    pub libraries: Vec<String>,
    pub locales: Vec<String>,
    /// Such as `glibc 2.36`; `null` for another C library.
    pub libc: Option<String>,
    /// The major version of ICU; `null` if Postgres is built without it.
    pub icu: Option<String>,
    /// The clusters in the token's scope that run from it, or are changing to or from it.
    pub clusters: Vec<String>,
    pub nodes: Vec<ImageNodeView>,
}

/// An image on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageNodeView {
    pub node: String,
    pub state: ImageState,
    /// The reason for `failed` and `cannot_run`. Only a token for the whole deployment sees it.
    pub why: Option<String>,
}

/// Whether a node has an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImageState {
    Present,
    Fetching,
    /// Several tries have failed. The node keeps trying.
    Failed,
    /// The node cannot run containers, or has another CPU architecture.
    CannotRun,
    Unreachable,
    /// The answering node has no report about it yet.
    Unknown,
}

impl ImageView {
    pub(crate) fn new(
        record: &Record,
        image: &Image,
        reports: Option<&ContainersByNode>,
        sees: impl Fn(ClusterId) -> bool,
    ) -> Self {
        let on_node = |node: &NodeRecord| {
            let (state, why) = match reports.map(|reports| reports.get(&node.id)) {
                Some(Some(Some(seen))) => calc_state(image, seen),
                Some(None) => (ImageState::Unreachable, None),
                None | Some(Some(None)) => (ImageState::Unknown, None),
            };
            ImageNodeView { node: node.name.clone(), state, why }
        };
        let mut nodes = Vec::from_iter(record.nodes.values().map(on_node));
        nodes.sort_by(|a, b| a.node.cmp(&b.node));
        let users = record.users_of_image(&image.name).filter(|cluster| sees(cluster.id));
        let mut clusters = Vec::from_iter(users.map(|cluster| cluster.spec.name.clone()));
        clusters.sort();
        Self {
            name: image.name.clone(),
            digest: image.digest.clone(),
            source: image.source.clone(),
            added_at: image.added_at.to_string(),
            architecture: image.architecture.clone(),
            postgres: image.major,
            version: image.version.clone(),
            bin_dir: image.bin_dir.display().to_string(),
            size_bytes: image.layers.iter().map(|layer| layer.size.0).sum(),
            layers: image.layers.len(),
            extensions: image.installation.extensions.clone(),
            libraries: image.installation.libraries.iter().cloned().collect(),
            locales: image.locales.iter().cloned().collect(),
            libc: image.collation_libraries.libc.clone(),
            icu: image.collation_libraries.icu.clone(),
            clusters,
            nodes,
        }
    }

    pub fn nodes_in(&self, state: ImageState) -> impl Iterator<Item = &ImageNodeView> {
        self.nodes.iter().filter(move |node| node.state == state)
    }
}

fn calc_state(image: &Image, seen: &ContainersSeen) -> (ImageState, Option<String>) {
    match (seen.refusal_of(Some(image)), seen.failures.get(&image.digest)) {
        (Some(why), _) => (ImageState::CannotRun, Some(why)),
        _ if seen.images.contains(&image.digest) => (ImageState::Present, None),
        (None, Some(why)) => (ImageState::Failed, Some(why.clone())),
        (None, None) => (ImageState::Fetching, None),
    }
}
