//! The file with the node's key list and its endorsements. It is outside the record, so a quorum recovery does not undo a removal.

use super::files::{self, Layout};
use anyhow::Context;
use pgstead_types::trust::key_list::ListedKeys;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedKeys {
    pub listed: ListedKeys,
    /// The chain that proves this node to a node that has not heard of it, in PEM. Its own endorsement comes first.
    pub endorsements: Vec<String>,
}

impl SavedKeys {
    /// Reads the file. A node of an older build has none, and starts with an empty list.
    pub fn load(layout: &Layout) -> anyhow::Result<Self> {
        let saved = files::read_json(&layout.key_list()).with_context(|| {
            format!(
                "cannot read the key list {}. If the file is damaged, delete it; the daemon rebuilds the list from its record",
                layout.key_list().display()
            )
        })?;
        Ok(saved.unwrap_or_default())
    }

    pub fn save(&self, layout: &Layout) -> anyhow::Result<()> {
        let path = layout.key_list();
        files::write_json(&path, self).with_context(|| format!("cannot save the key list {}", path.display()))
    }
}
