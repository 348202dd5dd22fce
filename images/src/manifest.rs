//! Reads the JSON documents of an image: index, manifest and configuration, in their OCI and Docker forms. It does no IO.

use crate::contents::{Contents, Layer, host_architecture};
use crate::digest::Digest;
use crate::ingest::Blob;
use crate::limits::{DOCUMENT_BYTES_MAX, IMAGE_BYTES_MAX, INDEX_DEPTH_MAX, LAYERS_MAX};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("the image's {document} is not valid JSON of the OCI or Docker format (line {line}, column {column})")]
    Invalid { document: &'static str, line: usize, column: usize },
    #[error("a manifest or configuration of the image is larger than {} MiB, which is the limit", DOCUMENT_BYTES_MAX >> 20)]
    DocumentTooLarge,
    #[error(
        "a manifest or configuration has the digest {found}, but {expected} was expected; push or save the image again"
    )]
    WrongDigest { expected: Digest, found: Digest },
    #[error("the image names its parts by another digest than sha256; build it with sha256 digests")]
    UnsupportedDigest,
    #[error("the image has a manifest of Docker's schema 1; push it again with a current tool")]
    Schema1,
    #[error("this is not a container image: it has a part of type `{media_type}`; expected layers that are tar files")]
    NotAnImage { media_type: String },
    #[error("the image is not built for linux/{}; it has: {}", host_architecture(), join_or_none(available))]
    MissingArchitecture { available: Vec<String> },
    #[error("the image has more than {INDEX_DEPTH_MAX} levels of indexes; name one of its manifests by digest")]
    TooDeep,
    #[error("the image has {found} layers; expected 1 to {LAYERS_MAX}")]
    LayerCount { found: usize },
    #[error("the image has {layers} layers, but its configuration has {diff_ids} diff_ids; build the image again")]
    DiffIdCount { layers: usize, diff_ids: usize },
    #[error("the image is larger than {} GiB, which is the limit; use a smaller image", IMAGE_BYTES_MAX >> 30)]
    ImageTooLarge,
}

fn join_or_none(names: &[String]) -> String {
    if names.is_empty() { "no platform".to_owned() } else { names.join(", ") }
}

/// Makes a text of the image safe for a terminal and a log.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(200).map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect()
}

/// Keeps only the position of an error. serde's text quotes the input, where a server could have repeated a password.
pub(crate) fn parse<T: DeserializeOwned>(document: &'static str, json: &[u8]) -> Result<T, ManifestError> {
    serde_json::from_slice(json).map_err(|error| ManifestError::Invalid {
        document,
        line: error.line(),
        column: error.column(),
    })
}

pub(crate) fn check_digest(expected: Digest, document: &[u8]) -> Result<(), ManifestError> {
    let found = Digest::of(document);
    if found == expected { Ok(()) } else { Err(ManifestError::WrongDigest { expected, found }) }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    media_type: String,
    /// Text, so that another algorithm in an entry that is not chosen does no harm.
    pub digest: String,
    size: u64,
    pub platform: Option<Platform>,
    annotations: Option<BTreeMap<String, String>>,
    artifact_type: Option<String>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(crate) struct Platform {
    #[serde(default)]
    os: String,
    #[serde(default)]
    architecture: String,
    variant: Option<String>,
}

impl Platform {
    fn is_ours(&self) -> bool {
        self.os == "linux" && self.architecture == host_architecture()
    }

    /// Other variants, such as amd64/v3, need instructions that some nodes may lack.
    fn is_baseline(&self) -> bool {
        matches!(self.variant.as_deref(), None | Some("" | "v1" | "v8"))
    }

    fn name(&self) -> String {
        printable(&format!("{}/{}", self.os, self.architecture))
    }
}

impl Descriptor {
    pub fn digest(&self) -> Result<Digest, ManifestError> {
        self.digest.parse().map_err(|_| ManifestError::UnsupportedDigest)
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// Builders list attestations and signatures beside the images.
    pub fn is_image(&self) -> bool {
        self.annotation("vnd.docker.reference.type").is_none()
            && self.artifact_type.as_deref().is_none_or(is_image_config)
            && self.platform.as_ref().is_none_or(|platform| platform.os != "unknown")
    }
}

fn is_image_config(media_type: &str) -> bool {
    matches!(
        media_type,
        "" | "application/vnd.oci.image.config.v1+json" | "application/vnd.docker.container.image.v1+json"
    )
}

fn is_tar(media_type: &str) -> bool {
    let is_layer = ["application/vnd.oci.image.layer.", "application/vnd.docker.image.rootfs."]
        .iter()
        .any(|start| media_type.starts_with(start));
    media_type.is_empty() || (is_layer && !media_type.ends_with("+encrypted"))
}

/// An index or a manifest. The fields tell them apart, because `mediaType` is optional.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Document {
    schema_version: u32,
    pub manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

pub(crate) enum Step {
    /// The document is an index. This entry is for our architecture.
    Follow(Digest),
    Image(Manifest),
}

pub(crate) struct Manifest {
    pub config: Digest,
    /// The digest and size of each compressed layer.
    layers: Vec<(Digest, u64)>,
}

pub(crate) fn read_document(json: &[u8]) -> Result<Step, ManifestError> {
    let document: Document = parse("manifest", json)?;
    if document.schema_version == 1 {
        return Err(ManifestError::Schema1);
    }
    let Some(config) = document.config else {
        return choose_platform(&document.manifests.unwrap_or_default()).map(Step::Follow);
    };
    let layers = document.layers.unwrap_or_default();
    let foreign_layer = layers.iter().find(|layer| !is_tar(&layer.media_type));
    if let Some(part) = (!is_image_config(&config.media_type)).then_some(&config).or(foreign_layer) {
        return Err(ManifestError::NotAnImage { media_type: printable(&part.media_type) });
    }
    if layers.iter().fold(0, |sum, layer| layer.size.saturating_add(sum)) > IMAGE_BYTES_MAX {
        return Err(ManifestError::ImageTooLarge);
    }
    let layers = layers.iter().map(|layer| Ok((layer.digest()?, layer.size))).collect::<Result<_, _>>()?;
    Ok(Step::Image(Manifest { config: config.digest()?, layers }))
}

pub(crate) fn choose_platform(entries: &[Descriptor]) -> Result<Digest, ManifestError> {
    let images = || entries.iter().filter(|entry| entry.is_image());
    let rank = |entry: &Descriptor| match &entry.platform {
        Some(platform) if !platform.is_ours() => None,
        Some(platform) if platform.is_baseline() => Some(0),
        Some(_) => Some(1),
        // The configuration will tell the architecture.
        None => Some(2),
    };
    match images().filter(|entry| rank(entry).is_some()).min_by_key(|entry| rank(entry)) {
        Some(entry) => entry.digest(),
        None => {
            let names: BTreeSet<_> = images().filter_map(|entry| Some(entry.platform.as_ref()?.name())).collect();
            Err(ManifestError::MissingArchitecture { available: names.into_iter().take(32).collect() })
        }
    }
}

#[derive(Debug, Deserialize)]
pub(crate) struct Config {
    #[serde(flatten)]
    platform: Platform,
    config: Option<Runtime>,
    rootfs: RootFs,
}

#[derive(Debug, Deserialize)]
struct Runtime {
    #[serde(rename = "Env")]
    env: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<Digest>>,
}

impl Config {
    pub fn read(json: &[u8]) -> Result<Self, ManifestError> {
        let config: Self = parse("configuration", json)?;
        if !config.platform.is_ours() {
            return Err(ManifestError::MissingArchitecture { available: vec![config.platform.name()] });
        }
        Ok(config)
    }

    /// One `diff_id` for each of the image's `layers`.
    pub fn diff_ids(&self, layers: usize) -> Result<&[Digest], ManifestError> {
        let diff_ids = self.rootfs.diff_ids.as_deref().unwrap_or_default();
        if !(1..=LAYERS_MAX).contains(&layers) {
            return Err(ManifestError::LayerCount { found: layers });
        }
        if diff_ids.len() != layers {
            return Err(ManifestError::DiffIdCount { layers, diff_ids: diff_ids.len() });
        }
        Ok(diff_ids)
    }

    pub fn blobs(&self, manifest: &Manifest) -> Result<Vec<Blob>, ManifestError> {
        let pairs = manifest.layers.iter().zip(self.diff_ids(manifest.layers.len())?);
        Ok(pairs.map(|(&(digest, bytes), &diff_id)| Blob { digest: Some(digest), bytes, diff_id }).collect())
    }

    pub fn into_contents(self, digest: Digest, layers: Vec<Layer>) -> Result<Contents, ManifestError> {
        // Layers that the store already had were not counted while they streamed.
        if calc_total_bytes(&layers) > IMAGE_BYTES_MAX {
            return Err(ManifestError::ImageTooLarge);
        }
        let lines = self.config.and_then(|runtime| runtime.env).unwrap_or_default();
        // No process can be given a variable with a NUL or without a name.
        let pairs = lines.iter().filter(|line| !line.contains('\0')).filter_map(|line| line.split_once('='));
        let env = pairs.filter(|(name, _)| !name.is_empty()).map(|(name, value)| (name.into(), value.into())).collect();
        Ok(Contents { digest, architecture: self.platform.architecture, layers, env })
    }
}

fn calc_total_bytes(layers: &[Layer]) -> u64 {
    layers.iter().map(|layer| layer.bytes).sum()
}

/// The uncompressed bytes that the layers above `lower` may still have.
pub(crate) fn calc_room_bytes(lower: &[Layer]) -> u64 {
    IMAGE_BYTES_MAX.saturating_sub(calc_total_bytes(lower))
}
