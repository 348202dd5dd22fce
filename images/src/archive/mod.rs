//! Imports an image from a file: an OCI layout in a tar, or the output of `docker save`.

mod error;
mod members;

pub use error::ImportError;

use crate::contents::Contents;
use crate::digest::Digest;
use crate::ingest::{Blob, LayerError, ingest_blob};
use crate::limits::INDEX_DEPTH_MAX;
use crate::manifest::{self, Config, Descriptor, Document, ManifestError, Step, calc_room_bytes, printable};
use crate::progress::Progress;
use crate::store::Store;
use members::Members;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const OCI_INDEX: &str = "index.json";
const DOCKER_MANIFEST: &str = "manifest.json";

/// An error names at most this many images.
const NAMES_MAX: usize = 8;

/// The image of an archive, with the member's name for each layer.
struct Found {
    digest: Digest,
    config: Config,
    layers: Vec<(String, Blob)>,
}

/// Stores the layers of the archive's only image. The archive may be compressed with gzip or zstd. Blocks.
pub fn import_archive(store: &Store, file: &Path, progress: &Progress) -> Result<Contents, ImportError> {
    let _hold = store.hold();
    let members = Members::open(store, file, progress)?;
    // Docker 25 and later write both forms. Only the OCI form has the manifest's digest.
    let found = match find_oci_image(&members)? {
        Some(found) => found,
        None => find_docker_image(&members)?.ok_or_else(|| members.explain_no_image())?,
    };
    found.layers.iter().for_each(|(_, blob)| progress.add_total(blob.bytes));
    let mut layers = Vec::new();
    for (name, blob) in found.layers {
        // A layer that the store has is written again: that repairs a damaged copy, and costs little more than checking it.
        let layer = ingest_blob(store, blob, members.reader(&name)?, calc_room_bytes(&layers), progress);
        layers.push(layer.map_err(|source| match source {
            LayerError::Store(error) => error.into(),
            source => ImportError::Layer { number: layers.len() + 1, source },
        })?);
    }
    Ok(found.config.into_contents(found.digest, layers)?)
}

fn find_oci_image(members: &Members) -> Result<Option<Found>, ImportError> {
    if !members.has(OCI_INDEX) {
        return Ok(None);
    }
    let index: Document = manifest::parse("index", &members.read_document(OCI_INDEX)?)?;
    let mut entries = index.manifests.unwrap_or_default();
    entries.retain(Descriptor::is_image);
    if entries.is_empty() {
        return Ok(None);
    }
    check_single_image(&entries)?;

    let name_of = |digest: Digest| format!("blobs/sha256/{}", digest.hex());
    let read = |digest: Digest| -> Result<_, ImportError> {
        let document = members.read_document(&name_of(digest))?;
        manifest::check_digest(digest, &document)?;
        Ok(document)
    };
    let mut digest = manifest::choose_platform(&entries)?;
    for _ in 0..INDEX_DEPTH_MAX {
        match manifest::read_document(&read(digest)?)? {
            Step::Follow(next) => digest = next,
            Step::Image(manifest) => {
                let config = Config::read(&read(manifest.config)?)?;
                let named = |blob: Blob| (name_of(blob.digest.unwrap_or(blob.diff_id)), blob);
                let layers = config.blobs(&manifest)?.into_iter().map(named).collect();
                return Ok(Some(Found { digest, config, layers }));
            }
        }
    }
    Err(ManifestError::TooDeep.into())
}

/// Several tags of one digest are one image. So are several platforms under one name.
fn check_single_image(entries: &[Descriptor]) -> Result<(), ImportError> {
    fn name_of(entry: &Descriptor) -> Option<&str> {
        entry.annotation("io.containerd.image.name").or(entry.annotation("org.opencontainers.image.ref.name"))
    }
    let distinct: BTreeMap<_, _> = entries.iter().map(|entry| (&entry.digest, entry)).collect();
    let names: BTreeSet<_> = distinct.values().map(|entry| name_of(entry)).collect();
    let platforms: BTreeSet<_> = distinct.values().filter_map(|entry| entry.platform.as_ref()).collect();
    if distinct.len() == 1 || (names.len() == 1 && platforms.len() == distinct.len()) {
        return Ok(());
    }
    let names = distinct.values().take(NAMES_MAX).map(|entry| printable(name_of(entry).unwrap_or(&entry.digest)));
    Err(ImportError::SeveralImages { names: names.collect() })
}

/// An entry of `manifest.json`. Its texts are names of members.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

fn find_docker_image(members: &Members) -> Result<Option<Found>, ImportError> {
    if !members.has(DOCKER_MANIFEST) {
        return Ok(None);
    }
    let images: Vec<Saved> = manifest::parse(DOCKER_MANIFEST, &members.read_document(DOCKER_MANIFEST)?)?;
    let Some(image) = images.first() else { return Ok(None) };
    if images.iter().any(|other| other.config != image.config) {
        let name_of = |image: &Saved| printable(image.repo_tags.iter().flatten().next().unwrap_or(&image.config));
        return Err(ImportError::SeveralImages { names: images.iter().take(NAMES_MAX).map(name_of).collect() });
    }
    let json = members.read_document(&image.config)?;
    // The member's name is the only record of the configuration's digest: `<hex>.json` or `blobs/sha256/<hex>`.
    if let Some(expected) = image.config.split(['/', '.', ':']).find_map(|part| Digest::from_hex(part).ok()) {
        manifest::check_digest(expected, &json)?;
    }
    let config = Config::read(&json)?;
    let mut layers = Vec::new();
    for (name, &diff_id) in image.layers.iter().zip(config.diff_ids(image.layers.len())?) {
        layers.push((name.clone(), Blob { digest: None, bytes: members.locate(name)?.1, diff_id }));
    }
    Ok(Some(Found { digest: Digest::of(&json), config, layers }))
}
