//! Removes the roots and layers that neither the record nor a member on this node needs.

use super::fetching::layers_of;
use super::handle::Images;
use crate::host::files;
use crate::member_state::durable_notes::Noted;
use crate::member_state::instances::Instances;
use anyhow::Context;
use pgstead_images::Digest;
use pgstead_types::record::{RUNTIMES, Record};
use pgstead_types::{MemberId, NodeId};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The store is held while a layer is sent or an image is added.
pub const AGAIN_SOON: Duration = Duration::from_secs(2);
/// No event says that a member has left its image, or that an upload is abandoned.
pub const AGAIN_LATER: Duration = Duration::from_secs(30);

/// Returns the time after which another sweep has work to do. Blocks.
pub fn sweep(
    images: &Images,
    record: impl FnOnce() -> std::sync::Arc<Record>,
    node: NodeId,
    notes: &Path,
    instances: &Instances,
) -> anyhow::Result<Option<Duration>> {
    if !images.directory.exists() {
        return Ok(None);
    }
    let Ok(_nothing_unrecorded) = images.unrecorded.try_write() else { return Ok(Some(AGAIN_SOON)) };
    let has_uploads = images.uploads.expire();
    // Only now: an earlier record may lack an image whose job has ended since.
    let record = record();
    if !images.spared_for().is_zero() || !record.has_format(RUNTIMES) {
        return Ok(Some(AGAIN_LATER));
    }
    let mut kept = Vec::new();
    for image in record.images.values() {
        let (digest, layers) = layers_of(image).context("the record has an invalid digest")?;
        kept.push((digest, Vec::from_iter(layers.iter().map(|layer| layer.diff_id))));
    }
    let noted = read_noted_images(notes)?;
    let members = noted.keys().copied().chain(record.held_on(node).map(|(_, member)| member.id));
    let mounted = Vec::from_iter(members.filter_map(|member| {
        Some(instances.get(member).ok()?.config().container.as_ref()?.image.as_ref()?.directory.clone())
    }));
    let (store, recorded) = (images.store(), kept.len());
    for root in store.roots() {
        let is_used = noted.values().flatten().any(|used| *used == root) || mounted.contains(&store.root_path(root));
        if is_used && kept.iter().all(|(digest, _)| *digest != root) {
            kept.push((root, Vec::new()));
        }
    }
    let freed = store.retain(&kept)?;
    images.runtimes.sweep_vm_images().context("cannot remove an image's disk")?;
    if freed.roots + freed.layers > 0 {
        tracing::info!(
            roots = freed.roots,
            layers = freed.layers,
            bytes = freed.bytes,
            "removed files of unused images"
        );
        images.note_roots_changed();
    }
    Ok(if freed.was_held { Some(AGAIN_SOON) } else { (has_uploads || kept.len() > recorded).then_some(AGAIN_LATER) })
}

/// The image of each member that has notes. Unreadable notes are an error, because they may name any image.
fn read_noted_images(directory: &Path) -> anyhow::Result<BTreeMap<MemberId, Option<Digest>>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).with_context(|| format!("cannot list {}", directory.display()))? {
        let path = entry?.path();
        let member = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".json")?.parse().ok());
        let Some(member) = member else { continue };
        let noted: Option<Noted> =
            files::read_json(&path).with_context(|| format!("cannot read {}", path.display()))?;
        found.insert(member, noted.and_then(|noted| noted.environment?.image?.digest.parse().ok()));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member_state::durable_notes::{NotedEnvironment, NotedImage, Notes};

    #[test]
    fn a_members_notes_name_its_image_and_damaged_notes_stop_the_sweep() {
        let (directory, member, digest) = (tempfile::tempdir().unwrap(), MemberId::from_u128(1), Digest::of(b"gis"));
        let (name, bin_dir, variables) = Default::default();
        let image = Some(NotedImage { name, digest: digest.to_string(), major: 17, bin_dir, variables });
        let environment = Some(NotedEnvironment { image, ..Default::default() });
        Notes::open(directory.path(), member).unwrap().change(|noted| noted.environment = environment).unwrap();
        assert_eq!(read_noted_images(directory.path()).unwrap(), [(member, Some(digest))].into());

        std::fs::write(directory.path().join(format!("{}.json", MemberId::from_u128(2))), "{").unwrap();
        assert!(read_noted_images(directory.path()).is_err());
    }
}
