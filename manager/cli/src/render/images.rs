//! The list of images, and one image with its state on each node.

use super::layout::{or_dash, pairs, size, table, words};
use crate::plain::one_line;
use pgstead_api::view::{ImageNodeView, ImageState, ImageView};

/// A large deployment has a thousand nodes, and a line names only a few.
const NAMES_SHOWN: usize = 5;

pub fn images(all: &[ImageView], width: u16) -> String {
    if all.is_empty() {
        return "no images; `pgstead image add` adds one from a registry or an archive".to_string();
    }
    let row = |image: &ImageView| {
        vec![
            image.name.clone(),
            image.digest.trim_start_matches("sha256:").chars().take(12).collect(),
            image.version.clone(),
            image.extensions.len().to_string(),
            size(Some(image.size_bytes)),
            count_nodes(image),
            or_dash((!image.clusters.is_empty()).then(|| first_names(image.clusters.iter()))),
        ]
    };
    let head = ["image", "digest", "postgres", "extensions", "size", "nodes", "clusters"];
    let mut lines = vec![table(&head, all.iter().map(row).collect(), width)];
    for image in all {
        let failed = image_gap(image, ImageState::Failed);
        lines.extend(failed.map(|text| one_line(&format!("{}: {text}", image.name))));
    }
    lines.join("\n")
}

pub fn image(image: &ImageView, width: u16) -> String {
    let extensions = Vec::from_iter(image.extensions.iter().map(|(name, version)| format!("{name} {version}")));
    let icu = image.icu.as_ref().map(|icu| format!("ICU {icu}"));
    let list = |items: &[String]| or_dash((!items.is_empty()).then(|| items.join(", ")));
    let facts = vec![
        ("image", image.name.clone()),
        ("digest", image.digest.clone()),
        ("source", image.source.clone()),
        ("added", image.added_at.clone()),
        ("postgres", format!("{} for {}, in {}", image.version, image.architecture, image.bin_dir)),
        ("size", size(Some(image.size_bytes))),
        ("sorts text with", list(&Vec::from_iter(image.libc.clone().into_iter().chain(icu)))),
        ("extensions", list(&extensions)),
        ("clusters", list(&image.clusters)),
    ];
    let row = |node: &ImageNodeView| vec![node.node.clone(), words(&node.state), or_dash(node.why.clone())];
    let nodes = table(&["node", "state", "why"], image.nodes.iter().map(row).collect(), width);
    format!("{}\n\n{nodes}", pairs(facts, width))
}

/// Such as `2 of 3`.
pub fn count_nodes(image: &ImageView) -> String {
    match image.nodes.iter().all(|node| node.state == ImageState::Unknown) {
        true => "unknown".to_string(),
        false => format!("{} of {}", image.nodes_in(ImageState::Present).count(), image.nodes.len()),
    }
}

/// A sentence about the nodes in a state in which they lack the image. `None` if there is no such node.
pub fn image_gap(image: &ImageView, state: ImageState) -> Option<String> {
    let first = image.nodes_in(state).next()?;
    let names = first_names(image.nodes_in(state).map(|node| &node.node));
    let why = first.why.as_ref().map_or_else(String::new, |why| format!(" ({}: {why})", first.node));
    Some(match state {
        ImageState::Present => return None,
        ImageState::Fetching | ImageState::Unknown => format!("waiting for {names}"),
        ImageState::Failed => format!("{names} cannot fetch the image{why}"),
        ImageState::CannotRun => format!("{names} cannot run the image{why}"),
        ImageState::Unreachable => format!("{names} cannot be reached, and will fetch the image later"),
    })
}

fn first_names<'a>(mut names: impl Iterator<Item = &'a String>) -> String {
    let first = Vec::from_iter(names.by_ref().take(NAMES_SHOWN).cloned()).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
