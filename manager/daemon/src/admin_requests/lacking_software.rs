//! Names the nodes that lack software which a new cluster needs, for the refusal of its creation.

use pgstead_api::backend::Rejected;
use pgstead_core::{Placed, PlacementError};
use pgstead_types::images::Image;
use pgstead_types::placement::Against;
use pgstead_types::record::Record;
use pgstead_types::software::{self, SoftwareUsed};
use std::collections::BTreeMap;

/// The most nodes that a refusal names for one piece of missing software.
const NAMED_MAX: usize = 8;

/// Explains the refusal of a new cluster if nodes lack its version of Postgres, a locale, a library or an extension. The general refusal
/// suggests `placement explain`, which does not know the new spec's software and would show these nodes as chosen.
pub(super) fn describe_lacking_software(record: &Record, placed: &Placed) -> Option<String> {
    let Some(PlacementError::TooFewNodes { asked, found, others }) = &placed.refused else { return None };
    let mut lacking = BTreeMap::<String, Vec<&str>>::new();
    for judged in &placed.judgement.nodes {
        let what = match &judged.against {
            Some(Against::LacksSoftware { what }) => what.clone(),
            Some(Against::NoPostgres { major: Some(major) }) => format!("Postgres {major}"),
            Some(Against::OtherProcessor { needed, .. }) if *found == 0 => {
                return Some(format!(
                    "the data needs hosts with the processor {needed}, and no such node can take a member{others}; add or uncordon some"
                ));
            }
            Some(Against::NoRuntime { why }) => {
                let name = record.nodes.get(&judged.node).map_or("a node", |node| node.name.as_str());
                return Some(format!(
                    "too few nodes can take a member: {found} of the {asked} needed{others}. {name} cannot run the cluster: {why}"
                ));
            }
            _ => continue,
        };
        lacking.entry(what).or_default().extend(record.nodes.get(&judged.node).map(|node| node.name.as_str()));
    }
    let mut parts = Vec::new();
    for (what, mut names) in lacking {
        names.sort_unstable();
        let more = if names.len() > NAMED_MAX { " and more" } else { "" };
        names.truncate(NAMED_MAX);
        parts.push(format!("{what} on {}{more}", names.join(", ")));
    }
    (!parts.is_empty()).then(|| {
        format!(
            "too few nodes can take a member: {found} of the {asked} needed{others}; install {}. pgstead detects a new \
             version of Postgres when the daemon restarts, and other software within 30 s",
            parts.join("; ")
        )
    })
}

pub(super) fn check_image_has(image: &Image, used: &SoftwareUsed) -> Result<(), Rejected> {
    let Some(lacks) = software::named(&image.lacks(used)) else { return Ok(()) };
    let why = format!("image {} lacks {lacks}, which the cluster needs; use an image that has it", image.name);
    Err(Rejected::Conflict { why })
}
