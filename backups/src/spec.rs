//! The cluster's spec in its archive. A manifest has the spec as it was at that backup; these objects have every later change.

use crate::error::{Result, if_intact};
use crate::repository::{Archive, json};
use pgstead_types::Epoch;
use serde_json::Value;

impl Archive {
    /// Stores the spec unless the newest one is equal. Epoch and revision order the objects, so a deposed leader's spec never wins.
    pub fn ensure_spec(&self, epoch: Epoch, revision: u64, spec: &Value) -> Result<()> {
        match self.newest_spec()?.as_ref() == Some(spec) {
            true => Ok(()),
            false => self.put(&format!("spec/{:016X}-{revision:016X}", epoch.0), &json(spec)),
        }
    }

    /// `None` if the archive has none, or the newest one is unusable. It stays JSON for the same reason as a manifest's spec.
    pub fn newest_spec(&self) -> Result<Option<Value>> {
        self.list("spec")?.keys().next_back().map_or(Ok(None), |name| if_intact(self.get_json(name)))
    }
}
